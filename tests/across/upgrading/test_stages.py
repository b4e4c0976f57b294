"""The steps for stages."""

from tests.across.upgrading.steps import step


@step("dispatcher-track", error="AttributeError")
def test_a_dispatcher_has_no_method_track(release):
    release.breaks("from otpy import gen_stage; gen_stage.DemandDispatcher().track")
