"""Checks from the bytes of uploads that updates were masked or encrypted."""

import numpy as np

from tests.combinations import model
from tests.combinations.oracle.record import Record


def check_uploads(record: Record) -> None:
    """Includes uploads within groups, and those that did not count."""
    plan = record.plan
    if not plan.has("masks") and not plan.encrypted:
        return
    for upload in record.uploads:
        if plan.masks_members or plan.encrypted or upload.learner in plan.learners:
            assert _is_masked(bytes.fromhex(upload.payload)), f"{upload.learner} sent {upload.task} without masks"
    if plan.packs_shares if plan.shares_noise else plan.packs:
        assert any(len(bytes.fromhex(each.payload)) < 3 * model.SIZE for each in record.uploads), "nothing was packed"


def _is_masked(payload: bytes) -> bool:
    """Without masks, the model's zeros are equal words, also after quantisation. Two may be equal by chance."""
    words = np.frombuffer(payload, np.uint32)[: model.SIZE]
    return len(set(words)) >= max(len(words), model.SIZE // 2) - 1
