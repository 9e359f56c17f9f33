# Everything a developer needs. `make help` lists the targets.
# PYTHON may name any interpreter of 3.11 or later.
PYTHON ?= python3
VENV := .venv
BIN := $(VENV)/bin
PIP := $(BIN)/python -m pip install --quiet --disable-pip-version-check
UV := VIRTUAL_ENV=$(VENV) $(BIN)/uv --quiet pip
STAMP := $(VENV)/.installed

# Some machines forbid Python to keep what it has compiled. Each of the many processes that the tests
# start would then compile parti anew, which takes longer than the rest of its start.
unexport PYTHONDONTWRITEBYTECODE

.DEFAULT_GOAL := help
.PHONY: help setup demo docs test verify unit quick pure process kube scenarios testbed kube-up kube-down dependencies compiled test-compiled dist bench format proto clean

help: ## Show this list
	@grep -E '^[a-z-]+:.*##' $(MAKEFILE_LIST) | sed -E 's/:.*## /\t/' | expand -t 15

setup: $(STAMP) ## Make the virtual environment with everything in it

$(STAMP): requirements/dev.txt pyproject.toml
	@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 11))' \
	  || { echo "parti needs Python 3.11 or later; set PYTHON=..."; exit 1; }
	$(PYTHON) -m venv $(VENV)
	$(PIP) "uv>=0.5"  # it needs a third of pip's time, but does not know pip's settings
	$(UV) install --no-deps -r requirements/dev.txt \
	  || { echo "pip tries, which may know a mirror:"; $(PIP) --no-deps --no-compile -r requirements/dev.txt; }
	$(UV) check  # the file names everything, so nothing had to be looked up
	$(UV) install --no-deps --no-build-isolation -e .
	@touch $(STAMP)

demo: $(STAMP) ## A real cluster on this machine: grows, drains, survives a crash, loses nothing
	$(BIN)/python -m examples.demo

docs: $(STAMP) ## Build the manual as a site with search, which needs no network
	$(BIN)/mkdocs build
	@echo "To read it: $(BIN)/python -m http.server --bind 127.0.0.1 --directory build/site"

test: verify ## All checks and all tests; those of pure machines beside those that wait much
	$(BIN)/python tools/beside.py "$(MAKE) pure" "$(MAKE) quick process kube"

verify: $(STAMP) ## Formatting, lint, types, walls between packages, generated code and pages
	$(BIN)/ruff format --check .
	$(BIN)/ruff check .
	@$(MAKE) --jobs=2 --output-sync --no-print-directory collected types collected-pure generated programs

# Collecting compiles all tests: once here, not in each worker.
COLLECT := $(BIN)/python -m pytest --collect-only -qqq
SHOWN_IF_WRONG = > $(VENV)/$@ || { cat $(VENV)/$@; false; }

.PHONY: collected collected-pure types generated programs
collected:
	$(COLLECT) $(PURE:%=--ignore=%) $(SHOWN_IF_WRONG)

collected-pure:
	$(COLLECT) $(PURE) $(SHOWN_IF_WRONG)

# What mypy has learnt of a file does for every clone, until the file changes: 6 s instead of 34. Not
# every user has a home to keep it in.
MYPY_CACHE := $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/parti/mypy
types:
	@mkdir -p $(MYPY_CACHE) 2> /dev/null || true
	$(BIN)/mypy --cache-dir $$(test -w $(MYPY_CACHE) && echo $(MYPY_CACHE) || echo .mypy_cache)
	$(BIN)/lint-imports --no-logo

generated:
	$(BIN)/python tools/generate_protos.py --check
	$(BIN)/python tools/render_docs.py --check
	$(BIN)/python -m tools.render_manifests --check
	@$(BIN)/python -m pytest -q tests/surface -k still_holds $(SHOWN_IF_WRONG)

# Tests would make them as well, but have a time limit.
programs:
	$(BIN)/python -m tests.released.programs
	$(BIN)/python -m tests.programs

unit: quick pure process ## All tests but those on Kubernetes

# A worker that has nothing left takes from the others: the simulated clusters, which take longest, are
# the last files, and would all be one worker's.
SHARED := --dist worksteal

# Values in, effects out, time injected: alone, as whole clusters, and with bugs that must be found.
PURE := tests/parti_raft tests/parti_shard tests/parti_kv tests/parti_operator/plan tests/conformance \
  tests/lincheck tests/parti_operator/test_loop.py tests/parti_operator/test_many_clusters.py tests/sim \
  tests/mutants
# By name: pytest would read all other tests, too, to find that they are not marked.
PROCESS = $(shell grep -rl --include='test_*.py' 'pytest\.mark\.process' tests | sort)

quick: $(STAMP) ## All tests but those below; many wait, so there is one more than processors
	$(BIN)/python -m pytest -n 3 $(SHARED) -m "not process" --ignore=tests/kube $(PURE:%=--ignore=%)

pure: $(STAMP) ## Pure machines, simulated clusters: no real time, so other work only slows them down
	$(BIN)/python -m pytest -n 2 $(SHARED) -m "not process and not kube" --timeout 600 $(PURE)

process: $(STAMP) ## Tests of real processes: they measure time, so nothing of equal rank beside them
	$(BIN)/python -m pytest -n 2 -m process $(PROCESS)

# Leaves watches and proxies of the nodes silent for a minute: by `make scenarios`, not before others.
OUTAGE := tests/kube/scenarios/test_outage.py
# Some wait minutes for the kubelets to bring other certificates into pods: by `make scenarios`, too.
KUBE_MARKS ?= not slow_on_kube
# Of the tool alone; all that it can do, the scenarios have it do.
TESTBED := tests/kube/test_testbed.py

# Kubernetes' programs may keep four times the garbage: there is memory, and no processor time to waste.
kube scenarios testbed: export GOGC := 400
kube: $(STAMP) ## The tests that need Kubernetes: a cluster of three nodes on this machine, as root
	$(BIN)/python -m pytest tests/kube --ignore=$(OUTAGE) -m "$(KUBE_MARKS)" --ignore=$(TESTBED)

scenarios: $(STAMP) ## Only parti under load, one trouble after the other, an outage of the API server too
	$(BIN)/python -m pytest tests/kube/scenarios

testbed: $(STAMP) ## The tests of that Kubernetes itself: for who changes tests/kube/testbed
	$(BIN)/python -m pytest $(TESTBED)

kube-up: $(STAMP) ## A Kubernetes of three nodes on this machine, to work with by hand, as root
	$(BIN)/python -m tests.kube.by_hand up

kube-down: ## Remove what kube-up made
	$(BIN)/python -m tests.kube.by_hand down

dependencies: $(STAMP) ## Try parti with the oldest and the newest packages that it allows
	$(BIN)/python tools/dependency_range.py

COMPILED := $(CURDIR)/build/compiled
compiled: $(STAMP) ## A copy of the packages in build/compiled, with the busiest modules compiled
	$(BIN)/python tools/compile_modules.py $(COMPILED)
	$(BIN)/python -m compileall -q $(COMPILED)/parti*/

# Sabotages change source files, which compiled modules do not read.
test-compiled: compiled ## `make unit`, with the simulator's seeds, on compiled modules
	$(MAKE) programs
	PYTHONPATH=$(COMPILED) \
	  PYTEST_ADDOPTS="-p tests.compiled -o pythonpath=. --deselect tests/mutants" $(MAKE) unit

dist: $(STAMP) ## Wheels, source distribution, chart, images and SBOMs in dist/
	rm -rf dist
	$(BIN)/python -m tools.dist

bench: compiled ## Measure beside NATS, etcd and hashicorp/raft; BENCH=--help lists the options
	PYTHONPATH=$(COMPILED) $(BIN)/python -m tests.bench $(BENCH)

format: $(STAMP) ## Format and fix what can be fixed
	$(BIN)/ruff format .
	$(BIN)/ruff check --fix .

proto: $(STAMP) ## Generate the protobuf code anew
	$(BIN)/python tools/generate_protos.py

clean: ## Remove what the targets above made
	rm -rf $(VENV) build dist .pytest_cache .mypy_cache .ruff_cache .hypothesis .import_linter_cache bench-results chaos-results
