"""A worker whose handler holds the GIL for as many seconds as its payload says."""

import ctypes

import parti


def handle(message):
    ctypes.PyDLL(None).usleep(round(float(message.payload) * 1_000_000))


if __name__ == "__main__":
    parti.Worker(handle).run_forever()
