"""Signatures of users' functions."""

from typing import TYPE_CHECKING

from metisfl.user_code.signatures import signature_of

if TYPE_CHECKING:
    from torch import Tensor


def test_an_annotation_may_name_what_only_a_type_checker_imports():
    def forward(pixels: Tensor, mask: Tensor | None = None) -> Tensor: ...

    assert list(signature_of(forward).parameters) == ["pixels", "mask"]
