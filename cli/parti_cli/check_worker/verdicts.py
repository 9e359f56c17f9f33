"""The exceptions that end a check early."""

__all__ = ["NoAnswerError", "NotApplicableError", "UnusableError", "ViolationError"]


class ViolationError(Exception):
    """The worker has broken a rule. `harm` replaces the check's own description of the harm."""

    def __init__(self, problem: str, harm: str = "") -> None:
        super().__init__(problem)
        self.problem = problem
        self.harm = harm


class NoAnswerError(ViolationError):
    """An answer has not come within the timeout."""


class NotApplicableError(Exception):
    """The check is skipped, for the given reason."""


class UnusableError(Exception):
    """No check can judge the worker until the user changes the set-up, as `hint` describes."""

    def __init__(self, problem: str, hint: str) -> None:
        super().__init__(problem)
        self.problem = problem
        self.hint = hint
