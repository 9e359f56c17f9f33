"""Reads from an entity's source whether its methods use their arguments as keys without a change.

`rows[key]` and `rows[str(key)]` saved the same texts in release 0.8. The first needs them converted
now, and the second works in 0.9 because they are not. Only the code tells the two apart.
"""

import ast
import contextlib
import inspect
from collections.abc import Iterable, Mapping
from typing import Any, Final, NamedTuple

from parti.entities._model.methods import Declared, Method
from parti.entities._model.release_0_8.keys import classes_within, hidden_key_classes
from parti.entities._model.values import records
from parti.entities._model.values.codec import Codec

_Function = ast.FunctionDef | ast.AsyncFunctionDef
# Where the value of an expression comes from: the names of fields, and these.
Origins = frozenset[str]
_ENTITY: Final = frozenset({"<entity>"})
_GIVEN: Final = frozenset({"<an argument, or a part of it>"})
_COMPUTED: Final = frozenset({"<computed from an argument>"})
_DECORATED: Final = frozenset({"<the function that a decorator wraps>"})
_NONE: Final = frozenset[str]()

_LOOKUPS: Final = frozenset(
    {"get", "pop", "setdefault", "add", "discard", "remove", "index", "count", "move_to_end"}
)
_VIEWS: Final = frozenset({"items", "keys", "values", "get", "pop", "copy"})
_COLLECTORS: Final = frozenset(
    {"dict", "list", "set", "frozenset", "tuple", "sorted", "reversed", "enumerate", "zip"}
)


class KeyUses(NamedTuple):
    """The fields and logs of an entity, by what its methods do with their arguments there.

    `given` is empty if the source shows no lookup with an unchanged argument, or any computed key.
    """

    given: frozenset[str] = _NONE  # they look up or store unchanged arguments
    computed: frozenset[str] = _NONE  # they look up keys that they compute from arguments


def key_uses(cls: type, methods: Iterable[Method], codecs: Mapping[str, Codec]) -> KeyUses:
    """Trace the arguments whose annotations have a class of keys that release 0.8 did not see."""
    key_classes = hidden_key_classes(codecs.values())
    if not key_classes:
        return KeyUses()
    given = {
        method.name: {name: classes_within(x.hint.plain) for name, x in method.declarations.items()}
        for method in methods
    }
    classes = {x for codec in codecs.values() for x in classes_within(codec.hint)}
    classes.update(*(x for arguments in given.values() for x in arguments.values()))
    tracer = _Tracer(cls, key_classes, classes)
    try:
        for method, arguments in given.items():
            keys = tuple((name, _GIVEN) for name, x in arguments.items() if x & key_classes)
            tracer.follow(inspect.getattr_static(cls, method).function, (_ENTITY,), keys)
    except Exception:  # noqa: BLE001 - deep code, or a proxy that raises, must not stop a worker
        return KeyUses()
    computed = {x for x in tracer.computed & codecs.keys() if hidden_key_classes([codecs[x]])}
    if computed or not tracer.looked_up & codecs.keys():
        return KeyUses(computed=frozenset(computed))
    return KeyUses(frozenset((tracer.looked_up | tracer.stored) & codecs.keys()))


class _Tracer:
    """Follows values through an entity's methods, and the methods and functions that they call."""

    def __init__(self, cls: type, key_classes: frozenset[type], classes: set[type]) -> None:
        self.looked_up: set[str] = set()
        self.stored: set[str] = set()
        self.computed: set[str] = set()
        self._entity, self._records = cls, [x for x in classes if records.fields(x)]
        parts = {name for x in self._records for name in records.fields(x) or ()}
        # An attribute such as `hex` or `value` is another form of a key, and not a part of a row.
        forms = {
            name for x in key_classes - {*self._records} for y in x.__mro__ for name in vars(y)
        }
        self._parts = (parts | _VIEWS) - forms
        self._results: dict[object, Origins] = {}
        self._names: dict[str, Origins] = {}
        self._globals: dict[str, Any] = {}

    def follow(
        self, function: Any, args: tuple[Origins, ...], kwargs: tuple[tuple[str, Origins], ...]
    ) -> Origins:
        """Trace a call of a function, and return the origins of its result."""
        if hasattr(function, "__wrapped__"):
            if self._changes_arguments(function):
                args = tuple((x - _GIVEN) | _computed(x) for x in args)
                kwargs = tuple((name, (x - _GIVEN) | _computed(x)) for name, x in kwargs)
            return self.follow(function.__wrapped__, args, kwargs)
        call = (id(function), args, kwargs)
        if call not in self._results:
            self._results[call] = _computed(_NONE.union(*args, *dict(kwargs).values()))
            if tree := _parsed(function):
                names = _bound(tree.args, args, dict(kwargs))
                self._results[call] = self._body(function, tree, names)
        return self._results[call]

    def _changes_arguments(self, wrapper: Any) -> bool:
        """Return whether a decorator passes something that it computes from its arguments."""
        self.computed -= _DECORATED
        if tree := _parsed(wrapper):
            names = {x.arg: _GIVEN for x in ast.walk(tree.args) if isinstance(x, ast.arg)}
            names |= {x.arg: _NONE for x in tree.args.args[:1] if x.arg == "self"}
            cells = zip(wrapper.__code__.co_freevars, wrapper.__closure__ or (), strict=True)
            with contextlib.suppress(ValueError):  # a variable of the closure has no value
                names |= {x: _DECORATED for x, y in cells if y.cell_contents is wrapper.__wrapped__}
            self._body(wrapper, tree, names)
        return self.computed >= _DECORATED

    def _body(self, function: Any, tree: _Function, names: dict[str, Origins]) -> Origins:
        outer = self._names, self._globals
        self._names, self._globals = names, function.__globals__
        self._union(tree.body)
        self._names, self._globals = outer
        return names.get("return", _NONE)

    def _trace(self, node: ast.AST) -> Origins:
        """Note the uses of keys in a node, and return the origins of its value."""
        found = _NONE
        match node:
            case ast.Name(name):
                found = self._names.get(name, _NONE)
            case ast.Attribute(value, name):
                found = self._attribute(self._trace(value), name)
            case ast.Subscript(value, key):
                found = self._look_up(self._trace(value), self._trace(key))
            case ast.Compare(key, [ast.In() | ast.NotIn()], [value]):
                self._look_up(self._trace(value), self._trace(key))
            case ast.Call():
                found = self._call(node)
            case ast.JoinedStr() | ast.BinOp(op=ast.Mod()):
                found = _computed(self._union(ast.iter_child_nodes(node)))
            case ast.ListComp() | ast.SetComp() | ast.DictComp() | ast.GeneratorExp():
                self._union(node.generators)
                found = self._union(ast.iter_child_nodes(node))
            case _:
                found = self._statement(node)
        return found

    def _statement(self, node: ast.AST) -> Origins:
        """Trace a node that may bind names, or any other whose value consists of its children's."""
        match node:
            case ast.Return(ast.AST() as value):
                return self._assign([ast.Name("return")], self._trace(value))
            case ast.Assign(targets, value):
                return self._assign(targets, self._trace(value))
            case ast.AnnAssign() | ast.AugAssign() | ast.NamedExpr() if node.value:
                return self._assign([node.target], self._trace(node.value))
            case ast.For() | ast.AsyncFor() | ast.comprehension():
                self._assign([node.target], self._trace(node.iter))
                self._union(ast.iter_child_nodes(node))
                return _NONE
        return self._union(ast.iter_child_nodes(node))

    def _union(self, nodes: Iterable[ast.AST]) -> Origins:
        return _NONE.union(*map(self._trace, nodes))

    def _attribute(self, owner: Origins, name: str) -> Origins:
        if owner == _ENTITY:
            return frozenset({name})
        return owner if name in self._parts else (owner - _GIVEN) | _computed(owner)

    def _look_up(self, container: Origins, key: Origins) -> Origins:
        if key >= _COMPUTED:
            self.computed |= container
        elif key >= _GIVEN:
            self.looked_up |= container
        return container

    def _assign(self, targets: Iterable[ast.expr], value: Origins) -> Origins:
        """Add to the origins of the targets, because any of a name's assignments may apply."""
        for target in targets:
            if isinstance(target, ast.Name):
                self._names[target.id] = self._names.get(target.id, _NONE) | value
            elif isinstance(target, ast.Tuple | ast.List):
                self._assign(target.elts, value)
            else:
                self._store(self._trace(target), value)
        return value

    def _store(self, container: Origins, value: Origins) -> None:
        if value >= _GIVEN:
            self.stored |= container

    def _call(self, node: ast.Call) -> Origins:
        args = tuple(map(self._trace, node.args))
        kwargs = tuple((x.arg or "", self._trace(x.value)) for x in node.keywords)
        passed = _NONE.union(*args, *dict(kwargs).values())
        if isinstance(node.func, ast.Attribute):
            owner, name = self._trace(node.func.value), node.func.attr
            found = _NONE
            for function, is_static in self._methods(owner, name):
                found |= self.follow(function, args if is_static else (owner, *args), kwargs)
            if owner == _ENTITY:
                return found
            if name in _LOOKUPS and args:
                return found | self._look_up(owner, args[0])
            self._store(owner, passed)
            return found | self._attribute(owner, name) | _computed(passed)
        name = getattr(node.func, "id", "")
        if self._names.get(name) == _DECORATED:
            self._look_up(_DECORATED, passed)
        function = self._globals.get(name)
        if getattr(function, "__globals__", None) is self._globals:
            return self.follow(function, args, kwargs)
        if name in _COLLECTORS or any(function is x for x in self._records):
            return passed
        return _ENTITY if name == "super" else _computed(passed)

    def _methods(self, owner: Origins, name: str) -> list[tuple[Any, bool]]:
        """Return each function that a method's name may mean, and whether it is static."""
        classes = [self._entity] if owner == _ENTITY else self._records if owner else []
        members = [vars(base).get(name) for x in classes for base in x.__mro__]
        found = [x.function if isinstance(x, Declared) else x for x in members if x is not None]
        return [(getattr(x, "__func__", x), isinstance(x, staticmethod)) for x in found]


def _computed(origins: Origins) -> Origins:
    return _COMPUTED if origins & (_GIVEN | _COMPUTED) else _NONE


def _bound(
    declared: ast.arguments, args: tuple[Origins, ...], kwargs: dict[str, Origins]
) -> dict[str, Origins]:
    """Return the origins of a function's parameters. `*` in `kwargs` stands for further ones."""
    names = [x.arg for x in (*declared.posonlyargs, *declared.args)]
    if declared.vararg:
        kwargs[declared.vararg.arg] = kwargs.get("*", _NONE).union(*args[len(names) :])
    return dict(zip(names, args, strict=False)) | kwargs


def _parsed(function: Any) -> _Function | None:
    """Return the syntax tree of a function, or None if it has no source."""
    with contextlib.suppress(Exception):  # the file may be absent, or have changed in any way
        source = inspect.getsource(function.__code__)
        # `dedent` would fail at a method with an unindented comment or multi-line string.
        for node in ast.walk(ast.parse(f"if True:\n{source}" if source[0].isspace() else source)):
            if isinstance(node, _Function):
                return node
    return None
