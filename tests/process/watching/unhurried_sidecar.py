"""`parti-sidecar` that never reports a lack of CPU, which a busy test machine may well have."""

from parti_sidecar.main import main
from parti_sidecar.metrics import loop_lag

if __name__ == "__main__":
    loop_lag.CPU_WAIT_SHARE = float("inf")
    main()
