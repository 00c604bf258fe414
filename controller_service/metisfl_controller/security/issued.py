"""Records issued certificates, and decides who may get another one. Pure: it stores and signs nothing, and the time is
an argument.

A learner has one certificate at a time, and renewals of it. It gets the first one with the bootstrap certificate of its
group. Whether it can get another one in this way depends on where the group runs:

- If the operator announces the group's pods, each pod can enrol once, with the UID from the API server. If a pod
  replaces another one, the certificates of the old pod become invalid.
- Otherwise, a learner can enrol again after its certificate has expired or was revoked.

A certificate can be renewed once. A second renewal with another key means that someone has a copy of it, and is
refused.

A controller that was restored from a backup does not know the certificates that it has issued since. It accepts such a
successor in place of the learner's recorded certificates. For that, each learner's newest entry outlasts its expiry.
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace

MAX_LIVE = 50
"""Maximum number of valid certificates for a learner. Normally, one is replaced by the next, and repeated if a response
was lost. A learner that needs more has a wrong clock, or is trying to fill the disk."""


class EnrolmentRefusedError(ValueError):
    """The client gets no certificate. Trying again will not help."""


class NotAnnouncedError(Exception):
    """The operator has not announced this pod yet."""


class NotConfirmedError(Exception):
    """The coordinator has not confirmed a restore yet. The site should try again."""


class UnknownCertificateError(Exception):
    """The certificate was not issued by this federation's controller, or has expired. The learner must enrol again."""


class RevokedError(Exception):
    """The certificate or the learner was revoked."""


@dataclass(frozen=True)
class Issued:
    """An issued certificate. Times are seconds since the epoch."""

    serial: str
    """The serial number, in hexadecimal."""
    group: str
    ordinal: int
    instance: str
    """UID of the pod that it was issued to; empty outside of pods."""
    key: str
    """Fingerprint of the public key."""
    issued_at: float
    expires_at: float
    renews: str = ""
    """Serial number of the certificate that this one renews; empty if it was requested with a bootstrap certificate."""
    revoked_at: float | None = None

    @property
    def learner(self) -> str:
        return f"{self.group}-{self.ordinal}"

    def live(self, now: float) -> bool:
        return self.revoked_at is None and now < self.expires_at


@dataclass
class IssuedCertificates:
    """The certificates that the controller has issued. `group_sizes` is the number of learners in each group,
    `announced_groups` are the groups whose pods the operator announces, and `revoked` the ids of revoked learners."""

    group_sizes: Mapping[str, int] = field(default_factory=dict)
    announced_groups: Collection[str] = frozenset()
    revoked: Collection[str] = frozenset()
    waiting_groups: Collection[str] = frozenset()
    """The groups that may neither enrol nor use their certificates until a restore has been confirmed."""
    _issued: dict[str, Issued] = field(default_factory=dict)
    _serials_by_learner: dict[str, list[str]] = field(default_factory=dict)
    _instances: Mapping[str, str] = field(default_factory=dict)

    def load(self, issued: Iterable[Issued], now: float) -> list[Issued]:
        """Load the entries of an earlier controller. Returns entries to store, like `amend`."""
        for entry in issued:
            self._put_entry(entry)
        return self._revoke(now)

    def amend(
        self, group_sizes: Mapping[str, int], announced_groups: Collection[str], revoked: Collection[str], now: float
    ) -> list[Issued]:
        """Take the settings of a changed federation. Returns the entries to store: the newly revoked certificates."""
        self.group_sizes = group_sizes
        self.announced_groups = announced_groups
        self.revoked = frozenset(revoked)
        return self._revoke(now)

    def announce(self, instances: Mapping[str, str]) -> None:
        """Record the UIDs of the existing pods, by learner id."""
        self._instances = dict(instances)

    def enrol(self, group: str, ordinal: int | None, instance: str, key: str, now: float) -> int:
        """Check that this key may get a first certificate, and return the learner's ordinal in its group.

        Raises EnrolmentRefusedError, RevokedError, NotAnnouncedError or NotConfirmedError.
        """
        if group not in self.group_sizes:
            raise EnrolmentRefusedError(
                f"there is no learner group '{group}'; the groups are {', '.join(self.group_sizes)}"
            )
        self._check_confirmed(group)
        chosen_ordinal = self._choose_ordinal(group, key, now) if ordinal is None else ordinal
        learner = self._learner_id(group, chosen_ordinal)
        if group in self.announced_groups:
            self._check_pod(learner, instance, key, now)
        elif any(entry.key != key for entry in self._live_certificates(learner, now)):
            raise EnrolmentRefusedError(
                f"{learner} is already enrolled: use its existing key and certificate. If they are lost, add "
                f"{learner} to spec.security.revoked and remove it again; then it can enrol again"
            )
        self._check_count(learner, now)
        return chosen_ordinal

    def renew(self, serial: str, current_key: str, key: str, now: float) -> Issued:
        """Check that a certificate may be renewed, and return its entry.

        `current_key` and `key` are the fingerprints of its key and of the new one. Raises UnknownCertificateError,
        RevokedError, NotConfirmedError or EnrolmentRefusedError.
        """
        current = self.recognise(serial, current_key, now)
        self._check_count(self._learner_id(current.group, current.ordinal), now)
        if any(entry.renews == serial and entry.key != key for entry in self._live_certificates(current.learner, now)):
            raise EnrolmentRefusedError(
                f"this certificate of {current.learner} was already renewed with another key: somebody may have a "
                f"copy. Add {current.learner} to spec.security.revoked"
            )
        return current

    def recognise(self, serial: str, key: str, now: float) -> Issued:
        """Check that a certificate is valid and was issued for this key, and return its entry.

        Raises UnknownCertificateError, RevokedError or NotConfirmedError.
        """
        entry = self._issued.get(serial)
        if entry is None or entry.key != key or now >= entry.expires_at:
            raise UnknownCertificateError("the certificate is unknown or has expired: enrol again")
        if entry.revoked_at is not None or entry.learner in self.revoked:
            raise RevokedError(f"this certificate of {entry.learner} has been revoked")
        self._check_confirmed(entry.group)
        return entry

    def knows(self, serial: str) -> bool:
        return serial in self._issued

    def succession(self, successor: Issued, now: float) -> list[Issued]:
        """Return the entries to store and to load if an unknown certificate of this federation's issuer takes over.

        The learner's other certificates become invalid, because whoever still uses one has a copy. The result is empty
        if the learner is unknown, or was revoked or has enrolled again since the certificate was issued.
        """
        entries = [self._issued[serial] for serial in self._serials_by_learner.get(successor.learner, ())]
        is_excluded = successor.learner in self.revoked or successor.group in self.announced_groups
        if not entries or is_excluded or not successor.live(now):
            return []
        for entry in entries:
            # A later renewal does not count: it continues a certificate that the successor had already replaced.
            # Certificates state their times in whole seconds.
            is_later_holder = not entry.renews and int(entry.issued_at) > successor.issued_at
            if is_later_holder or (entry.revoked_at or 0) > successor.issued_at:
                return []
        return [*(replace(entry, revoked_at=successor.issued_at) for entry in entries), successor]

    def add(self, issued: Issued, now: float) -> list[Issued]:
        """Record a signed certificate. Returns the entries to store: this one, and those that it makes invalid."""
        superseded = [
            replace(entry, revoked_at=now)
            for entry in self._live_certificates(issued.learner, now)
            if entry.instance != issued.instance
        ]
        for entry in (*superseded, issued):
            self._put_entry(entry)
        self._forget_expired(issued.learner, now)
        return [*superseded, issued]

    def withdraw(self, issued: Issued) -> None:
        """Forget a certificate that was added but could not be stored, so that it is not issued."""
        self._serials_by_learner[issued.learner].remove(issued.serial)
        del self._issued[issued.serial]

    def _check_confirmed(self, group: str) -> None:
        if group in self.waiting_groups:
            raise NotConfirmedError(
                "the study was restored from a backup, and its coordinator has yet to confirm who takes part"
            )

    def _check_pod(self, learner: str, instance: str, key: str, now: float) -> None:
        """Check that the pod with the UID `instance` may enrol as this learner.

        Raises NotAnnouncedError if the operator has not announced it, and EnrolmentRefusedError if it has already
        enrolled with another key.
        """
        if not instance or self._instances.get(learner) != instance:
            raise NotAnnouncedError(
                f"the operator has not announced pod {instance or '(without a UID)'} of {learner}; try again"
            )
        if any(entry.instance == instance and entry.key != key for entry in self._live_certificates(learner, now)):
            raise EnrolmentRefusedError(
                f"this pod of {learner} is already enrolled with another key: delete the pod so that it can enrol "
                "again, and find out who else has the bootstrap certificate"
            )

    def _check_count(self, learner: str, now: float) -> None:
        if len(self._live_certificates(learner, now)) >= MAX_LIVE:
            raise EnrolmentRefusedError(
                f"{learner} has {MAX_LIVE} certificates that have not expired: check its machine's clock, or add it "
                "to spec.security.revoked"
            )

    def _learner_id(self, group: str, ordinal: int) -> str:
        """Return the id of a group's learner.

        Raises EnrolmentRefusedError if the group has no such ordinal, and RevokedError if the learner is revoked.
        """
        learner = f"{group}-{ordinal}"
        size = self.group_sizes.get(group, 0)
        if ordinal >= size:
            raise EnrolmentRefusedError(
                f"group '{group}' has {size} learners, numbered from 0; {learner} is not one of them"
            )
        if learner in self.revoked:
            raise RevokedError(f"{learner} is listed in spec.security.revoked")
        return learner

    def _choose_ordinal(self, group: str, key: str, now: float) -> int:
        """Return the ordinal that already belongs to this key, or else the group's first one without a certificate."""
        first_free = None
        for ordinal in range(self.group_sizes[group]):
            learner = f"{group}-{ordinal}"
            live_certificates = self._live_certificates(learner, now)
            if any(entry.key == key for entry in live_certificates):
                return ordinal
            is_free = not live_certificates and learner not in self.revoked
            if is_free and first_free is None:
                first_free = ordinal
        if first_free is None:
            raise EnrolmentRefusedError(f"all {self.group_sizes[group]} ordinals of group '{group}' are taken")
        return first_free

    def _live_certificates(self, learner: str, now: float) -> list[Issued]:
        """Return the learner's certificates that have neither expired nor been revoked."""
        entries = (self._issued[serial] for serial in self._serials_by_learner.get(learner, ()))
        return [entry for entry in entries if entry.live(now)]

    def _revoke(self, now: float) -> list[Issued]:
        """Mark the certificates of all revoked learners as revoked, and return the changed entries.

        Expired ones are included, because they may have a successor that this controller does not know.
        """
        serials = [serial for learner in sorted(self.revoked) for serial in self._serials_by_learner.get(learner, ())]
        entries = (self._issued[serial] for serial in serials)
        revoked = [replace(entry, revoked_at=now) for entry in entries if entry.revoked_at is None]
        for entry in revoked:
            self._put_entry(entry)
        return revoked

    def _put_entry(self, entry: Issued) -> None:
        if entry.serial not in self._issued:
            self._serials_by_learner.setdefault(entry.learner, []).append(entry.serial)
        self._issued[entry.serial] = entry

    def _forget_expired(self, learner: str, now: float) -> None:
        serials = self._serials_by_learner[learner]
        expired_serials = [serial for serial in serials if now >= self._issued[serial].expires_at]
        for serial in expired_serials:
            serials.remove(serial)
            del self._issued[serial]
