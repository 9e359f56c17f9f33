"""Run the operator with `python -m parti_operator`, like the `parti-operator` script."""

from parti_operator.main import main

main()
