"""Decides whether a federation gets masks by default (`metisfl.federation.default_masks`).

The spec is its user's, so the decision is kept in the controller's ConfigMap. The status repeats it for commands, and
for the case that the ConfigMap is deleted.
"""

from metisfl.federation.default_masks import for_existing_study, for_new_study
from metisfl.spec import Federation
from metisfl_operator.reconcile.situation import Situation
from metisfl_operator.resources.configmap import accepted_contributors, accepted_federation


def decide_masks(situation: Situation) -> Federation:
    """Return the federation with the masks that it gets or has got by default. Raises SpecError."""
    previous = situation.previous
    if accepted := accepted_federation(situation.configuration):
        return for_existing_study(situation.federation, accepted_contributors(accepted))
    if previous.default_masks is not None:
        return for_existing_study(situation.federation, previous.default_masks.min_contributors)
    # A spec that was only ever refused has no observed generation.
    is_new = situation.configuration is None and previous.observed_generation is None
    return for_new_study(situation.federation) if is_new else situation.federation
