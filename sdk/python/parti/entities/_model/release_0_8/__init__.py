"""Keeps working what release 0.8 saved and did where it took an annotation for `Any`.

These rules are frozen, because saved data and released programs depend on them. Each has its
module, below `_model/` unless it is here, and its reason.

- `lenient.py`: A value gets an exact form if the older reading would not restore it from its plain
  form. A worker of 0.8 would get dicts instead of records.
- A value is converted only where the older reading converts it. Otherwise it is kept with a
  warning, and with an exact form if it needs one, because programs may rely on its type.
- A plain form gets the annotated type, unless that fails, loses data or makes the state too large.
  It names no type, and may come from JSON or from another spelling of the annotation.
- An exact form names pydantic's `Page[Order]` as the older reading's `Page[T]`, and the reader
  fills the argument in (`values/conform.py`). A worker of 0.8 refuses others, even subclasses.
- `sentinel_unions.py`: A value that was saved unchecked beside a sentinel loads, and stays.
- `validators.py`: Only an error that is not among `VALUE_ERRORS` refuses a new value, as in 0.9.
- `typed_keys.py`: A class in a key that the older reading lacks is converted before a call in which
  its two forms meet, and only a change of the state saves that. Lookups need one type, but 0.9
  serves entities with only texts.
- `key_uses.py`: That needs source in which methods use arguments as keys unchanged, and compute no
  key from them. `rows[key]` and `rows[str(key)]` saved the same data, and 0.9 serves the second.
- `values/exact.py:scope_of`: An exact form does not call a class the only annotated one. A worker
  of 0.8 would take it for the only class that it sees.
- `previous.py`: The older reading decides a method's `.since`, which saved reminders and older
  callers have. A conversion that is complete in that reading starts with a warning, because the
  class ran with 0.8. The test of shapes refuses it for a new version.
- `../_checks/outdated_shapes.py`: A recorded member that equals the older reading counts as the
  plain expansion, with a warning until it is recorded again. The file has `object` there.
"""
