"""Decides which version of a model is the result of a run. Everything that reports on a run asks this module. Pure."""

ONLY_UNTRAINED = (
    "there is no result yet, because no round was committed; the untrained version 0 can be asked for by its number"
)


def choose_result[T](*, last: T, best: T | None, has_personal_tensors: bool) -> T:
    """Return `best` if the run keeps a best version, and otherwise `last`, which is the final or the newest version.

    The two can be anything that belongs to a version, such as its number or its file. Sites keep personal tensors only
    for the last version, so no complete model of an earlier one exists.
    """
    return last if best is None or has_personal_tensors else best


def is_untrained(version: int | None, *, initial_model_is_given: bool) -> bool:
    """Return whether a version has a learner's initial weights. A given model counts as trained."""
    return version == 0 and not initial_model_is_given
