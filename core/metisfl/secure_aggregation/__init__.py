"""Secure aggregation: the controller learns the sum of the learners' updates, and no single one.

After Bonawitz et al., arXiv 1611.04482 and, in full with the consistency check, eprint 2017/281, with the sparse graph
of Bell et al. (eprint 2020/704) for many learners. This package is the protocol alone: no sockets, clocks or files.
docs/privacy/masks.md says who learns what if some collude.

One exchange of keys and the masks that follow from it are a *session*. Its learners are numbered by their position in
the `Roster`. A round that is tried again is another session, with new keys. The steps, by their names in the paper:

    AdvertiseKeys           LearnerSession().announcement, from which the controller makes the Roster
    ShareKeys               session.share(roster, position): the controller passes each encrypted share on
    MaskedInputCollection   session.accept(shares), Quantisation.quantise(update), session.mask(values): the controller
                            adds up what arrives, modulo 2³². It stores the sum and whose updates are in it
    ConsistencyCheck        session.attest() and session.confirm(contributors), only with identity keys (`identities`)
    Unmasking               session.answer(contributors): with enough answers, `Unmasking` gives the masks that are left
                            in the sum. apply_masks removes them, and Quantisation.restore gives the mean

With a codec, learners pack the quantised values into 16 bits before they mask them (`packing`).

A learner keeps its secrets in memory only. After a restart it cannot answer for an earlier session, so it cannot answer
twice, and nothing on its disk reveals what it has sent. The others treat it as a lost learner.
"""
