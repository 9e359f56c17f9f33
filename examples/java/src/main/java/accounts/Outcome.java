package accounts;

/** What became of a request. The text is its reply, or else describes the failure. */
record Outcome(Kind kind, String text) {
  enum Kind {
    /** It ran and succeeded. */
    OK,
    /** It ran and failed. Sending it again would run it a second time. */
    FAILED,
    /** It certainly did not run, so it is safe to send it again. */
    NOT_EXECUTED,
    /** It may have run. Repeat it only if the receiver recognizes repeats, as entities do. */
    UNKNOWN
  }
}
