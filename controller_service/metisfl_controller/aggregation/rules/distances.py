"""Distances between updates, computed from their inner products. Pure NumPy on small matrices."""

import numpy as np
from numpy.typing import NDArray

Floats = NDArray[np.float64]


def squared_distances(products: Floats) -> Floats:
    """‖u_i − u_j‖² of every two updates, (K, K), from their inner products (K, K); 0 on the diagonal.

    Infinite for an update whose norm left the range of float64. The rounding error is 2^-53 of the squared norms
    and not of the distance, which is why updates are taken relative to the model they started from.
    """
    # ‖u_i − u_j‖² = ‖u_i‖² + ‖u_j‖² − 2 · ⟨u_i, u_j⟩
    squared_norms = np.diagonal(products)
    with np.errstate(invalid="ignore"):
        distances = squared_norms[:, None] + squared_norms[None, :] - 2 * products

    # Overflow can give NaN, and rounding can give slightly negative values.
    distances = np.maximum(np.where(np.isnan(distances), np.inf, distances), 0.0)
    np.fill_diagonal(distances, 0.0)
    return distances


class Span:
    """Points v = Σ_k c_k · u_k in the span of K updates, given by their coefficients c (K,). Distances only need the
    inner products, because ‖u_k − v‖² = G_kk − 2 · (G c)_k + cᵀ G c."""

    def __init__(self, products: Floats) -> None:
        """Create the span from the matrix G (K, K) of the updates' inner products."""
        self.within = np.isfinite(np.diagonal(products))
        """(K,): whether the norm of each update is in the range of float64. The others must have coefficient 0."""
        self._products = np.where(self.within[:, None] & self.within[None, :], products, 0.0)

    def __len__(self) -> int:
        return len(self.within)

    def distances(self, coefficients: Floats) -> Floats:
        """‖u_k − v‖ for each update, (K,); infinite for those that are not `within`."""
        products_with_point = self._products @ coefficients
        squared = np.diagonal(self._products) - 2 * products_with_point + coefficients @ products_with_point
        return np.where(self.within, np.sqrt(np.maximum(squared, 0.0)), np.inf)
