"""Encoding of fields, arguments and results, with a check that each value can be read back.

Every value has a *plain form*: the MessagePack that release 0.2 reads and writes. If decoding the
plain form would give a different value, an *exact form* is stored beside it, which 0.2 ignores.
"""
