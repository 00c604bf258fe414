"""How the controller sums a round's updates: one module for each scheme, with a subclass of `base.Summation`.

The state machine and the conductor know nothing about masks or encryption. A `Training` (`rounds/training`) decides the
steps of a scheme, and a `Summation` executes them.

With masks, learners exchange keys through the controller while they train (`rounds/training/masked`), and upload masked
integers. The controller writes their sum to disk, and then asks the contributors for the secrets that remove the masks
(`aggregation/masked.py`).

Encrypted updates and versions travel and are stored as one tensor of bytes, whose length follows from the model's
layout (`metisfl/wire/encrypted.py`). With CKKS, the controller adds the ciphertexts (`aggregation/ckks.py`). In a
swarm, it keeps the updates in their staging slots and gives one learner a MERGE task (`rounds/training/swarm`).

With differential privacy for whole learners, the controller clips the updates and adds noise to their sum (`noisy.py`).
"""
