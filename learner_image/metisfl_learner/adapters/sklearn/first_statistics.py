"""Makes the initial model (version 0) of estimators that consist of statistics, such as naive Bayes and k-means.

Every site receives version 0, and secure aggregation does not mask it, so it must not reveal a single row.
"""

from typing import Any

import numpy as np
from sklearn.preprocessing import StandardScaler
from sklearn.utils import check_random_state

from metisfl.sites.floors import MIN_EXAMPLES

FAINT = 1e-6
"""The weight of a cluster in version 0, which training outweighs at once."""


def forget_examples(model: Any) -> None:
    """Replace all statistics of a naive Bayes model by constants, with a weight that vanishes in any sum."""
    weight = np.finfo(model.class_count_.dtype).tiny / FAINT
    model.class_count_[...] = weight
    for name, value in {"feature_count_": weight / 2, "theta_": 0, "var_": 1}.items():
        if hasattr(model, name):
            getattr(model, name)[...] = value
    for counts in getattr(model, "category_count_", ()):
        counts[...] = weight / counts.shape[1]


def has_given_centres(model: Any) -> bool:
    """Return whether the user has passed the initial centres of k-means as an array."""
    return not (isinstance(model.init, str) or callable(model.init))


def coarsen_centres(model: Any, x: Any) -> None:
    """Replace the centres that k-means has found in `x`, some of which may be single rows.

    A cluster with at least MIN_EXAMPLES rows gets their mean. The other centres are drawn at random around these.
    """
    model._counts[...] = FAINT
    if has_given_centres(model):
        model.cluster_centers_[...] = model.init
        return
    labels = model.predict(x)
    random = check_random_state(model.random_state)
    large_clusters = np.flatnonzero(np.bincount(labels) >= MIN_EXAMPLES).tolist()
    moments = {cluster: _moments(x[labels == cluster]) for cluster in large_clusters}
    # Without a large cluster, centres are drawn around the mean of all rows.
    sources = list(moments.values()) or [_moments(x)]

    for cluster, centre in enumerate(model.cluster_centers_):
        if cluster in moments:
            centre[...] = moments[cluster].mean_
        else:
            source = sources[random.randint(len(sources))]
            centre[...] = random.normal(source.mean_, np.sqrt(source.var_) / 2)


def _moments(x: Any) -> Any:
    """Return an object with the `mean_` and `var_` of each column, also for a sparse matrix."""
    return StandardScaler(with_mean=False).fit(x)
