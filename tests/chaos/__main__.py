"""`python -m tests.chaos`: real processes under faults; see docs/internals/correctness.md."""

from tests.process.chaos.command import main

if __name__ == "__main__":
    main()
