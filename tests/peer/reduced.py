"""Methods of each kind and reducers for them, for ``test_reducers.py``."""

import copyreg
import types

KINDS = (
    types.MethodType,
    types.FunctionType,
    types.BuiltinMethodType,
    types.MethodDescriptorType,
    types.MethodWrapperType,
    types.WrapperDescriptorType,
)


class Account:
    def __init__(self, name="bound"):
        self.name = name

    def bound(self):
        return self.name

    @classmethod
    def of_class(cls):
        return "class"

    @staticmethod
    def static():
        return "static"

    def __private(self):
        return "private"


def faulty(method):
    return int, (method.__name__,)


def register_faulty():
    for kind in KINDS:
        copyreg.pickle(kind, faulty)


def by_mangled_name(method):
    return getattr, (method.__self__, f"_Account{method.__name__}")
