"""The JSON routes of the store: ranges, transactions, watches, locks and items."""
