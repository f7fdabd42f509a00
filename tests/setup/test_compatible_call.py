"""Methods of users' classes are called with what they take."""

import functools

import pytest

from raftmon.setup.plugins.user_code import compatible_call


class Older:
    def connect(self, node, timeout_s):
        return (node, timeout_s)


class Newer:
    def connect(self, node, timeout_s, topology):
        return (node, timeout_s, topology)


class OtherWord:
    def connect(self, node, timeout_s, cluster):
        return (node, timeout_s, cluster)


class ByPlaceOnly:
    def connect(self, node, timeout_s, topology, /):
        return (node, timeout_s, topology)


class Optional:
    def connect(self, node, timeout_s, *, topology=None):
        return (node, timeout_s, topology)


class OptionOfItsOwn:
    def connect(self, node, timeout_s, retries=3):
        return (node, timeout_s, retries)


class PassesOn:
    def connect(self, *arguments, **named):
        return Older().connect(*arguments, **named)


@pytest.mark.parametrize(
    ("adapter", "expected"),
    [
        (Older, ("n1", 2.0)),
        (PassesOn, ("n1", 2.0)),
        (OptionOfItsOwn, ("n1", 2.0, 3)),
        (Newer, ("n1", 2.0, "all")),
        (OtherWord, ("n1", 2.0, "all")),
        (ByPlaceOnly, ("n1", 2.0, "all")),
        (Optional, ("n1", 2.0, "all")),
    ],
)
def test_a_method_gets_an_added_argument_where_it_takes_one(adapter, expected):
    assert compatible_call(adapter().connect, "n1", 2.0, topology="all") == expected


def test_of_several_added_arguments_each_method_gets_those_it_names():
    def watch(prefix, *, pause_s=0.0):
        return prefix, pause_s

    assert compatible_call(watch, "k", filter="put", pause_s=0.5) == ("k", 0.5)
    assert compatible_call(functools.partial(watch, "k"), filter="put", pause_s=0.5) == ("k", 0.5)


def test_what_is_wrong_with_a_method_is_raised_as_it_is():
    def connect(node):
        return node

    def broken(node, timeout_s, topology):
        raise TypeError("unexpected keyword argument of its own")

    with pytest.raises(TypeError, match="positional argument"):
        compatible_call(connect, "n1", 2.0, topology="all")
    with pytest.raises(TypeError, match="of its own"):
        compatible_call(broken, "n1", 2.0, topology="all")


def test_a_compiled_function_is_called_with_what_it_always_got():
    assert compatible_call(dict, [("a", 1)], later=1) == {"a": 1}
