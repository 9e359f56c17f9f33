# What `run` and `full` share. Each of them defines a function `step_NAME` for each step, and calls `run_steps`.
# A test that cannot get its Kubernetes, server or released version fails here instead of being skipped.
set -euo pipefail
cd "$(dirname "$0")/.."
export PARTI_KUBE_REQUIRED=1 PARTI_PROGRAMS_REQUIRED=1
# A shallow clone has no released programs to build; everywhere else they are demanded.
if [ "$(git rev-parse --is-shallow-repository)" = false ]; then
  export PARTI_RELEASED_REQUIRED=1
fi
if [ -d ../shared ]; then
  export PARTI_PUBLIC_DATA_REQUIRED=1
fi

# Runs a command with the usual limit of a user. That of root is higher, and would hide leaked sockets.
with_few_files() {
  (ulimit -Sn 1024 && "$@")
}

# Prints the ten test files that took longest in the named steps.
slowest_files() {
  local name
  echo "The slowest files:"
  for name in "$@"; do cat "build/times/$name.tsv"; done |
    awk -F '\t|::' '{ s[$2] += $1 } END { for (file in s) printf "%6d s  %s\n", s[file], file }' |
    sort -rn | sed -n 1,10p
}

# Runs the named steps until one fails, or all of them with KEEPS_GOING, and prints each one's result and time.
# The time of each test is written to build/times/STEP.tsv.
run_steps() {
  local name start result code=0 times=""
  for name in "$@"; do
    if ! declare -F "step_$name" > /dev/null; then
      echo "There is no step '$name'. The steps are: ${STEPS[*]}" >&2
      exit 2
    fi
  done
  for name in "$@"; do
    echo "==== step $name"
    start=$SECONDS
    export PARTI_TIMES_FILE=$PWD/build/times/$name.tsv
    mkdir -p build/times && : > "$PARTI_TIMES_FILE"
    # As the condition of an `if`, a step would continue after a failed command.
    set +e
    (set -e; "step_$name")
    if [ $? = 0 ]; then result=passed; else result=FAILED code=1; fi
    set -e
    echo "==== step $name took $((SECONDS - start)) s"
    times+=$(printf '%6d s  %s  %s' $((SECONDS - start)) "$result" "$name")$'\n'
    if [ $code != 0 ] && [ -z "${KEEPS_GOING:-}" ]; then
      break
    fi
  done
  printf '%s%6d s  in all\n' "$times" "$SECONDS"
  if [ -n "${KEEPS_GOING:-}" ]; then
    slowest_files "$@"
  fi
  if [ -z "${PARTI_PUBLIC_DATA_REQUIRED:-}" ]; then
    echo "NOT RUN: Raft's conformance scripts and the public histories, because ../shared is absent."
  fi
  return $code
}
