"""A forest in XGBoost's JSON format (doc/model.schema in XGBoost's repository).

A node's cover comes from row counts that are rounded to multiples of `minCount`. Gains are rounded to one significant
digit, or to three with `minCount: 1`. For a Gaussian outcome, they are then converted back to its scale, so an exported
gain can have more digits without being more precise.
"""

from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl_analyses.trees.forest import Forest

_NO_PARENT = 2**31 - 1


def xgboost_model(
    forest: Forest, thresholds: NDArray[np.float32], names: list[str], *, is_logistic: bool, base: float, scale: float
) -> dict[str, Any]:
    """Return the forest as an XGBoost model.

    `thresholds` is by feature and bin. `base` is the prediction without trees, and `scale` the unit of the values.
    """
    # With names, XGBoost refuses columns in another order. It does not allow these characters in them.
    has_names = len(set(names)) == len(names) and not set("[]<") & set("".join(names))
    return {
        "version": [2, 0, 0],
        "learner": {
            "attributes": {},
            "feature_names": names if has_names else [],
            "feature_types": [],
            "objective": {
                "name": "binary:logistic" if is_logistic else "reg:squarederror",
                "reg_loss_param": {"scale_pos_weight": "1"},
            },
            "learner_model_param": {
                # Nine digits identify a float32. With more, XGBoost before 3.1 silently uses 0.5 instead.
                "base_score": f"{np.float32(base):.8E}",
                "boost_from_average": "1",
                "num_class": "0",
                "num_feature": str(len(names)),
                "num_target": "1",
            },
            "gradient_booster": {
                "name": "gbtree",
                "model": {
                    "gbtree_model_param": {"num_parallel_tree": "1", "num_trees": str(len(forest))},
                    "iteration_indptr": list(range(len(forest) + 1)),
                    "tree_info": [0] * len(forest),
                    "trees": [_tree(forest, index, thresholds, scale) for index in range(len(forest))],
                },
            },
        },
    }


def _tree(forest: Forest, tree: int, thresholds: NDArray[np.float32], scale: float) -> dict[str, Any]:
    """Return one tree of the forest in XGBoost's format, which numbers only the nodes that exist."""
    split_nodes = np.flatnonzero(forest.feature[tree] >= 0)
    cover = forest.cover[tree].astype(np.float64)
    # The children of node k are 2k + 1 and 2k + 2. From the bottom up, each parent gets the sum of their covers.
    for node in split_nodes[::-1]:
        cover[node] = cover[2 * node + 1] + cover[2 * node + 2]

    nodes = np.sort(np.concatenate([[0], 2 * split_nodes + 1, 2 * split_nodes + 2]))
    is_split = forest.feature[tree, nodes] >= 0
    feature = np.maximum(forest.feature[tree, nodes], 0)
    left_child = nodes.searchsorted(2 * nodes + 1)
    values = forest.value[tree, nodes].astype(np.float64) * scale
    return {
        "id": tree,
        "tree_param": {
            "num_deleted": "0",
            "num_feature": str(len(thresholds)),
            "num_nodes": str(len(nodes)),
            "size_leaf_vector": "1",
        },
        "parents": [_NO_PARENT, *nodes.searchsorted((nodes[1:] - 1) // 2).tolist()],
        "left_children": np.where(is_split, left_child, -1).tolist(),
        "right_children": np.where(is_split, left_child + 1, -1).tolist(),
        "split_indices": feature.tolist(),
        "split_conditions": np.where(is_split, thresholds[feature, forest.last_left[tree, nodes]], values).tolist(),
        "split_type": [0] * len(nodes),
        "default_left": forest.missing_left[tree, nodes].astype(int).tolist(),
        "base_weights": values.tolist(),
        "loss_changes": (forest.gain[tree, nodes].astype(np.float64) * scale**2).tolist(),
        "sum_hessian": cover[nodes].tolist(),
        **{name: [] for name in ("categories", "categories_nodes", "categories_segments", "categories_sizes")},
    }
