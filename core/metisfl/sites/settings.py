"""What a site has chosen for its learner. `metisfl_learner.privacy.site_rules` resolves it into the rules that hold."""

from collections.abc import Mapping
from dataclasses import KW_ONLY, dataclass, field
from typing import TYPE_CHECKING

from metisfl.sites.earlier_studies import EarlierStudies

if TYPE_CHECKING:
    from metisfl.sites.policy import PolicySpec


@dataclass(frozen=True)
class SiteSettings:
    """A learner's policy, its place in the federation, and its options. The defaults describe a study's own learner."""

    policy: PolicySpec | None = None
    own_parameters: Mapping[str, str] = field(default_factory=dict)
    """The site's own parameters. They replace the federation's, whose values therefore do not matter."""

    _: KW_ONLY

    is_external: bool = False
    """Whether a site has started this learner itself, as with `metisfl join`, and has chosen its code."""

    is_behind_aggregator: bool = False
    """Whether an external learner's controller is the site's own aggregator, on another machine."""

    is_group_member: bool = False
    """Whether the site's own aggregator has started this learner. The two share the policy."""

    is_group_masked: bool = False
    """Whether the federation masks the update of that aggregator, even if its group is too small for masks."""

    earlier_studies: EarlierStudies = field(default_factory=EarlierStudies)

    allows_plain_updates: bool = False
    """Whether the steward has consented to plain updates outside of the policy: with an option, or by approving an
    offer."""

    allows_metric_details: bool = False
    """Whether the steward has consented with an option that the counts behind pooled metrics leave without masks."""

    allows_model_statistics: bool = False
    """Whether the steward has consented with an option that the initial model has statistics of the site's examples."""

    allows_similar_rows: bool = False
    """Whether the steward has consented with an option to exact sums of a file that is similar to an earlier one."""

    share_metrics: bool = True
    """Whether the site's own metrics may be shown. Otherwise, they only count towards means."""

    share_sums: bool = True
    """Whether the sums of pooled metrics may be sent."""

    share_errors: bool = False
    """Whether the texts of errors may be sent, which can contain data."""
