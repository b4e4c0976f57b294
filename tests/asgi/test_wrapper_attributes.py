"""``asgi.Lifespan`` shows the public attributes of its application, and keeps its own apart."""

import copy
import dataclasses
import inspect
from functools import partial
from unittest import mock

import pytest

from otpy import BadArgument, asgi


class App:
    def __init__(self):
        self.state = "the application's"
        self._secret = "the application's"

    def openapi(self):
        return "schema"

    async def __call__(self, scope, receive, send):
        pass


class Plain(asgi.Lifespan):
    pass


def nested(app, children):
    return asgi.Lifespan(Plain(app, children), children)


def copied(app, children):
    return copy.copy(asgi.Lifespan(app, children))


Namesake = type("Lifespan", (asgi.Lifespan,), {})


@pytest.fixture
def app():
    return App()


@pytest.fixture(params=[asgi.Lifespan, Plain, Namesake, nested, copied])
def wrapper(request, app):
    return request.param(app, [])


def test_the_attributes_of_the_application_are_read_set_and_deleted(app, wrapper):
    assert (wrapper.state, wrapper.openapi()) == ("the application's", "schema")
    wrapper.state = "new"
    assert app.state == "new"
    del wrapper.state
    assert not hasattr(app, "state")
    assert not hasattr(wrapper, "state")


@pytest.mark.parametrize("name", ["foo", "_secret"])
def test_other_names_stay_on_the_wrapper(app, wrapper, name):
    with pytest.raises(
        AttributeError, match=f"'(Lifespan|Plain)' object has no attribute '{name}'"
    ):
        getattr(wrapper, name)
    setattr(wrapper, name, 1)
    assert vars(app) == vars(App())
    setattr(app, name, 2)
    assert getattr(wrapper, name) == 1
    delattr(wrapper, name)
    assert getattr(app, name) == 2


@pytest.mark.parametrize("name", ["state", "openapi"])
def test_a_patch_reaches_the_application_and_is_undone(app, wrapper, name):
    before = getattr(app, name)
    with mock.patch.object(wrapper, name, "patched"):
        assert getattr(app, name) == "patched"
    assert getattr(app, name) == before
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(wrapper, name, "patched")
        assert getattr(app, name) == "patched"
    assert getattr(app, name) == before


def test_a_deleted_attribute_returns_to_the_application(app, wrapper):
    with pytest.MonkeyPatch.context() as patch:
        patch.delattr(wrapper, "state")
        assert not hasattr(app, "state")
    assert app.state == "the application's"


class SetsFirst(asgi.Lifespan):
    def __init__(self, app, children):
        self.state = "own"
        super().__init__(app, children)


class SetsLast(asgi.Lifespan):
    def __init__(self, app, children):
        super().__init__(app, children)
        self.state = "own"


def set_state(wrapper):
    wrapper.state = "own"


class Mixin:
    def prepare(self):
        set_state(self)
        return self


class SetsLater(asgi.Lifespan, Mixin):
    pass


class HasClassAttribute(asgi.Lifespan):
    state = "own"


class HasSlot(SetsLast):
    __slots__ = ("state",)


class HasProperty(asgi.Lifespan):
    _state = "own"

    @property
    def state(self):
        return self._state

    @state.setter
    def state(self, value):
        self._state = value


@pytest.mark.parametrize(
    "make",
    [
        SetsFirst,
        SetsLast,
        lambda *args: SetsLater(*args).prepare(),
        HasClassAttribute,
        HasSlot,
        HasProperty,
        lambda *args: copy.copy(HasSlot(*args)),
    ],
)
def test_a_subclass_keeps_its_own_names(app, make):
    wrapper = make(app, [])
    assert wrapper.state == "own"
    wrapper.state = "new"
    assert (wrapper.state, app.state) == ("new", "the application's")


@pytest.mark.parametrize("cls", [SetsLast, HasSlot])
def test_a_deleted_name_of_a_subclass_returns_to_the_subclass(app, cls):
    wrapper = cls(app, [])
    with pytest.MonkeyPatch.context() as patch:
        patch.delattr(wrapper, "state")
        assert not hasattr(wrapper, "state")
    assert (wrapper.state, app.state) == ("own", "the application's")


def test_a_copy_has_its_own_names_and_the_same_application(app):
    original = asgi.Lifespan(app, [])
    original.foo = original.state
    duplicate = copy.copy(original)
    duplicate.foo = duplicate.state = "new"
    assert (original.foo, original.state) == ("the application's", "new")


def test_a_further_base_class_still_supplies_unknown_names(app):
    class Fallback:
        def __getattr__(self, name):
            return name.upper()

    class Both(asgi.Lifespan, Fallback):
        pass

    assert Both(app, []).foo == "FOO"


def test_a_server_inspects_the_wrapper_and_not_the_application(app):
    app.__rsgi__ = app._asgi_double_callable = app.__wrapped__ = True
    wrapper = asgi.Lifespan(app, [])
    assert not any(map(partial(hasattr, wrapper), ["__rsgi__", "_asgi_double_callable"]))
    assert inspect.unwrap(wrapper) is wrapper


def test_the_overrides_of_fastapi_work_after_the_usual_reset():
    fastapi = pytest.importorskip("fastapi")
    client_of = pytest.importorskip("fastapi.testclient").TestClient
    api = fastapi.FastAPI()

    def database():
        return "real"

    @api.get("/")
    def which(db=fastapi.Depends(database)):  # noqa: B008 - as FastAPI's manual writes it
        return db

    wrapper = asgi.Lifespan(api, [])
    with client_of(wrapper) as client:
        for fake in ("first", "second"):
            wrapper.dependency_overrides[database] = partial(lambda value: value, fake)
            assert client.get("/").json() == fake
            wrapper.dependency_overrides = {}
            assert client.get("/").json() == "real"


class Middleware:
    def __init__(self, app):
        self.app = app

    async def __call__(self, scope, receive, send):
        await self.app(scope, receive, send)


def function_middleware(app):
    async def middleware(scope, receive, send):
        await app(scope, receive, send)

    return middleware


class SlottedMiddleware:
    __slots__ = ("app", "unset")

    def __init__(self, app):
        self.app = app

    async def __call__(self, scope, receive, send):
        await self.app(scope, receive, send)


async def forward(app, scope, receive, send):
    await app(scope, receive, send)


@pytest.mark.every_case
@pytest.mark.parametrize(
    "layer",
    [
        Middleware,
        function_middleware,
        SlottedMiddleware,
        pytest.param(lambda app: partial(forward, app), id="partial"),
        pytest.param(lambda app: Middleware(app).__call__, id="method"),
    ],
)
def test_an_inner_layer_stays_on_the_wrapper(app, layer):
    auth = layer(Middleware(app))
    outer = Middleware(auth)
    for value in (app, outer):
        wrapper = asgi.Lifespan(outer, [])
        wrapper.app = value
        assert wrapper.app is value
        assert outer.app is auth


def layers_of(layer):
    return [layer, *layers_of(layer.app)] if hasattr(layer, "app") else [layer]


def test_a_middleware_around_an_inner_layer_loses_no_other(app, monkeypatch, caplog):
    outer = Middleware(hosts := Middleware(app))
    wrapper = asgi.Lifespan(outer, [])
    wrapper.app = app
    wrapper.app = auth = Middleware(wrapper.app)
    assert layers_of(outer) == [outer, hosts, auth, app]
    with monkeypatch.context() as patch:
        patch.setattr(wrapper, "app", spy := Middleware(wrapper.app))
        assert layers_of(outer) == [outer, hosts, spy, auth, app]
    assert layers_of(outer) == [outer, hosts, auth, app]
    with mock.patch.object(wrapper, "app", spy):
        assert layers_of(outer) == [outer, hosts, spy, auth, app]
    assert layers_of(outer) == [outer, hosts, auth, app]
    assert wrapper.app is auth
    assert not caplog.records


@pytest.mark.every_case
@pytest.mark.parametrize("depth", [1, 2])
@pytest.mark.parametrize("tool", ["monkeypatch", "mock"])
def test_a_patch_with_an_inner_layer_leaves_no_trace(app, monkeypatch, caplog, tool, depth):
    outer = Middleware(Middleware(app if depth == 1 else Middleware(app)))
    layers, wrapper = layers_of(outer), asgi.Lifespan(outer, [])
    if tool == "mock":
        with mock.patch.object(wrapper, "app", app):
            assert wrapper.app is app
    else:
        with monkeypatch.context() as patch:
            patch.setattr(wrapper, "app", app)
    wrapper.app = auth = Middleware(wrapper.app)
    assert layers_of(outer) == [outer, auth, *layers[1:]]
    assert not caplog.records


def test_a_middleware_that_was_added_during_a_patch_ends_with_it(app):
    outer = Middleware(hosts := Middleware(app))
    wrapper = asgi.Lifespan(outer, [])
    with mock.patch.object(wrapper, "app", app):
        wrapper.app = Middleware(wrapper.app)
    assert layers_of(outer) == [outer, hosts, app]


def test_a_router_over_the_layers_in_between_forms_no_cycle(app):
    outer = Middleware(hosts := Middleware(app))
    wrapper = asgi.Lifespan(outer, [])
    wrapper.app = app
    router = App()
    router.routes = {"/": hosts}
    with pytest.raises(BadArgument, match="before you assign the inner layer"):
        wrapper.app = router
    assert layers_of(outer) == [outer, hosts, app]


def test_a_middleware_around_a_method_is_served_and_outlasts_a_patch():
    class LikeQuart(App):
        auth = None

        async def asgi_app(self, scope, receive, send):
            pass

    app = LikeQuart()
    wrapper = asgi.Lifespan(app, [])
    wrapper.auth = wrapper.asgi_app = auth = Middleware(wrapper.asgi_app)
    assert app.asgi_app is auth
    with mock.patch.object(wrapper, "asgi_app", Middleware(wrapper.asgi_app)):
        assert app.asgi_app.app is auth
    assert app.asgi_app is auth


@dataclasses.dataclass(frozen=True)
class FrozenMiddleware:
    app: object

    async def __call__(self, scope, receive, send):
        await self.app(scope, receive, send)


@pytest.mark.every_case
@pytest.mark.parametrize("layer", [function_middleware, FrozenMiddleware])
def test_a_middleware_that_cannot_be_put_in_between_is_refused(app, layer):
    outer = Middleware(hosts := layer(app))
    wrapper = asgi.Lifespan(outer, [])
    wrapper.app = app
    with pytest.raises(BadArgument, match="before you assign the inner layer"):
        wrapper.app = Middleware(wrapper.app)
    assert (outer.app, wrapper.app) == (hosts, app)


def test_a_middleware_can_be_added_and_taken_out_again(app, monkeypatch):
    outer = Middleware(app)
    wrapper = asgi.Lifespan(outer, [])
    with monkeypatch.context() as patch:
        patch.setattr(wrapper, "app", Middleware(wrapper.app))
        assert outer.app.app is app
    assert outer.app is app
    with mock.patch.object(wrapper, "app", Middleware(wrapper.app)):
        assert outer.app.app is app
    assert outer.app is app


def test_a_method_can_be_wrapped_and_restored(app, wrapper):
    original = wrapper.openapi
    wrapper.openapi = lambda: original().upper()
    assert app.openapi() == "SCHEMA"
    wrapper.openapi = original
    assert app.openapi() == "schema"


def test_the_value_of_a_read_only_attribute_stays_on_the_wrapper():
    class Routed(App):
        routes = property(lambda self: ["the application's"])

    app = Routed()
    wrapper = asgi.Lifespan(app, [])
    wrapper.routes = ["the wrapper's"]
    assert (wrapper.routes, app.routes) == (["the wrapper's"], ["the application's"])
