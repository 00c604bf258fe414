"""Committed models and the history, stored in one directory.

    history.sqlite      federation, versions, rounds, participants, evaluations, warnings,
                        fixed fields, code with its digests, certificates, audit trail, last start
    models/v000007.safetensors    the last three versions, or as many as controller.keepVersions says, and the best
    models/frozen.safetensors     tensors that are not trained, if the learners send them only once
    models/v000007-rule.safetensors    what the aggregation rule keeps with the newest version
    models/v000007-model-NAME.safetensors    the named models of a rule that instructs learners, for each stored version
    contributions/      FedRec: the last model of every learner
    updates/<learner>/  its last updates, with aggregation.keepUpdates
    staging/            uploads and models that do not fit into memory; unlinked files, which disappear with the process
    masked-sum.safetensors    with masks: the sum that is being unmasked
    replacing-frozen    a group is replacing its frozen tensors by its parent's; the next start finishes that
    request.json        rounds on request: the last one that was requested
    lock, uid
    restoring/          an archive that is being unpacked; no controller starts meanwhile

The class `Store` commits versions and rounds, and reads their files. `opening.py` opens the state directory, and
`Store.history` reads the records. The methods of `Store` block, so a running controller uses them through a
`StoreThread`, and keeps what it often needs in memory (`parts`).

A file lock keeps a second controller out of the directory, and the stored UID of the Federation keeps out another
federation. If the disk is full or broken, or the directory is damaged, the controller exits with status 3. At its next
start, it removes unfinished files, and continues from the last committed version.

`history.sqlite` has a format number, which archives share. For each format of the state directory and of
bundles, `core/metisfl/formats.py` has a function that converts the previous format. It also explains how to add one.
`tests/integration/released` opens what earlier releases stored.

SQLite runs with `synchronous=EXTRA`, which also syncs the removal of the journal. With `FULL`, a disk that becomes
read-only could undo the last commit. One transaction names a version's file and that of the rule's state, so after a
restart, the moments of a server optimiser always belong to the model.

After a restart, the newest version is evaluated again, in case its metrics were not checked against the target. Updates
that are based on a version that the controller does not have, for example after a restore from a backup, are discarded.
"""
