"""The record of a data set: the ε, trainings, evaluations, statistics and sums that a site has spent on it.

It consists of `NAME.json`, with ε, and `NAME.counts`. Everything is stored by the state directory that has spent it. A
state directory's own files can therefore be added to the record any number of times, and count once. `NAME.sets` has
the rows of analyses (`row_history`), `NAME.shared` what each learner has spent in each federation, and `NAME.totals`
the models whose metrics are in masked totals (`totalled_models`).
"""

import os
import secrets
import shutil
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal, get_args

from metisfl.differential_privacy.accountant import Divergences
from metisfl.host.user_state import state_folder
from metisfl.sites import budget_file, ledger
from metisfl.sites.budget_file import Account, BudgetFile, RecordError, largest, read_checked, write_checked
from metisfl.sites.totalled_models import add_models, read_models
from metisfl.variables import LearnerVariable

if TYPE_CHECKING:
    from metisfl.sites.policy import PolicySpec

Counted = Literal["trainings", "evaluations", "statistics", "sums"]

NOUNS: Mapping[Counted, str] = {
    "trainings": "trainings",
    "evaluations": "evaluations",
    "statistics": "statistics",
    "sums": "queries",
}
"""What messages call each kind."""

LIMITS: Mapping[Counted, str] = {kind: f"max{kind.capitalize()}" for kind in get_args(Counted)}
"""The fields of a policy that limit the counts."""

OWN_BUDGET = "site-budget.json"
"""The file in a state directory with its part of the ε in the user's record."""

_USER = "_user"
"""The record for policies without `dataset`. No data set can have this name."""

LINK = "record.json"
"""The file in a state directory that stores its `Link`."""

_MEMBERS = "group*/learners/*"
"""The pattern for the state directories of an aggregator's learners, relative to its own."""


def limits_of(policy: PolicySpec) -> dict[str, Any]:
    """Return the limits in a policy that can only be enforced with a record of what was spent.

    They have the names and values of the policy's file. A privacy budget for persons also gets the key `person`, with
    the column that identifies them.
    """
    fields = policy.model_dump(mode="json", by_alias=True, exclude_none=True)
    if policy.protected_person is not None:
        fields["differentialPrivacy"]["person"] = policy.protected_person
    limits = {name: fields[name] for name in (*LIMITS.values(), "differentialPrivacy") if name in fields}
    if policy.refuses_similar_rows:
        limits["rowSets"] = "Distinct"
    return limits


def records_folder(environment: Mapping[str, str], state_dir: Path | None) -> Path | None:
    """The folder with the records of this user; None if there is no home directory."""
    if folder := environment.get(LearnerVariable.BUDGET_DIR, "").strip():
        return Path(folder).absolute()
    if state_dir is not None and environment.get(LearnerVariable.POD_NAME):
        return state_dir / "budgets"  # A pod's home directory does not outlast it.
    state = state_folder(environment)
    return state / "budgets" if state else None


@dataclass(frozen=True)
class Link:
    """Links a state directory to the record in which its learner's spending is counted, with the limits at its last
    start.
    """

    id: str
    """Identifies the state directory in records, also after it was moved."""

    folder: str = ""
    dataset: str | None = None
    limits: Mapping[str, Any] = field(default_factory=dict)
    """Fields of the policy, as in its file."""

    other_data: Mapping[str, int] = field(default_factory=dict)
    """Counts of the ledger from the time when the policy named other data sets."""

    @classmethod
    def read(cls, state_dir: Path) -> Link | None:
        """Read the link of a state directory; None if it has none. Raises RecordError."""
        return read_checked(state_dir / LINK, "link", lambda stored: cls(**stored))

    @property
    def record(self) -> Record:
        return Record(Path(self.folder), self.dataset)


@dataclass(frozen=True)
class Record:
    """What a site has spent on one data set. Any number of processes may use a record at once. Methods block, and raise
    RecordError."""

    folder: Path
    dataset: str | None = None

    @property
    def budget(self) -> BudgetFile:
        """The file with the ε that was spent. Its lock covers the counts and the row sets, too."""
        return BudgetFile(self.folder / f"{self.dataset or _USER}.json")

    @property
    def parts(self) -> list[Path]:
        """The record's files and its folder of row sets. Each exists once it was needed."""
        return [self.budget.path.with_suffix(suffix) for suffix in (".counts", ".json", ".shared", ".sets", ".totals")]

    @property
    def totals_file(self) -> Path:
        return self.budget.path.with_suffix(".totals")

    @staticmethod
    def account_name(federation: str, member: str, source: str) -> str:
        """The name of the account for a federation and the state directory `source`.

        Accounts with different names add up. A controller chooses the UID of its federation, and can give it to several
        learners, so the name includes the state directory. The UID that the members of a group share was chosen at the
        site, and is used alone.
        """
        return federation if member else f"{federation}/{source}"

    def share(self, federation: str, source: str, order: float, cost: Divergences) -> Divergences:
        """Record a privacy cost of the state directory `source`, and return the federation's total on this data set.

        The total includes this cost and those of all other learners that use the data set in this federation. Unlike
        `budget`, it is recorded whether or not a policy limits ε.
        """
        file = BudgetFile(self.budget.path.with_suffix(".shared"))
        with file.locked() as accounts:
            spent_by_source = {
                account.member: account.divergences for account in accounts if account.federation == federation
            }
            file.save(Account(federation, source, order, spent_by_source.get(source, 0) + cost))
        return sum(spent_by_source.values(), cost)

    def counts(self) -> Counter[str]:
        """Return how many tasks of each kind have used the data set, over all state directories."""
        return sum(self._counts_by_source().values(), Counter())

    def has_private_training(self) -> bool:
        """Whether the data set has been used with differential privacy, with or without a budget of the site."""
        return bool(self.budget.read() or BudgetFile(self.budget.path.with_suffix(".shared")).read())

    def has_counted(self, source: str) -> bool:
        """Whether the record has counted a task of the state directory with this id."""
        return source in self._counts_by_source()

    def merge(self, other: Record) -> None:
        """Add another record of the same data set. What both have counts once. Also raises OSError.

        The row sets of two records have different keys, so those of `other` are only taken if this one has none.
        """
        for source, counts in other._counts_by_source().items():
            self._add(source, counts, [])
        for own_path, other_path in zip(self.parts, other.parts, strict=True):
            if other_path.is_dir() and not own_path.exists():
                shutil.copytree(other_path, own_path)
            elif other_path.suffix in (".json", ".shared") and other_path.exists():
                BudgetFile(own_path).merge(BudgetFile(other_path).read())
            elif other_path == other.totals_file and other_path.exists():
                with self.budget.locked():
                    add_models(own_path, read_models(other_path))

    def count(self, kind: Counted, most: int | None, source: str) -> bool:
        """Count one more task of this kind for the state directory with the ID `source`, and return True.

        If the data set has already used `most` of them, nothing is counted, and the result is False.
        """
        with self.budget.locked():
            counts = self._counts_by_source()
            if most is not None and sum(source_counts[kind] for source_counts in counts.values()) >= most:
                return False
            counts.setdefault(source, Counter())[kind] += 1
            self._save_counts(counts)
        return True

    def attach(self, state_dir: Path, limits: Mapping[str, Any], *, member: bool = False) -> str:
        """Add what a state directory has spent to this record, link the directory to it, and return the directory's ID.

        `member`: its learner is behind the site's aggregator, which counts the tasks.
        """
        first_digest, counts = _read_ledger(state_dir)
        link = Link.read(state_dir) or Link(first_digest or secrets.token_hex(16))
        if link.dataset not in (None, self.dataset):
            # The policy now names another data set, so the tasks in the ledger so far do not count for this one.
            link = replace(link, other_data=dict(counts))

        new_counts = Counter[str]() if member else counts - Counter(link.other_data)
        spent = []
        if not link.other_data:
            spent = _read_accounts(state_dir, OWN_BUDGET)
            if "differentialPrivacy" in limits and not member:
                spent += self._unpaid_accounts(state_dir, link.id)
        self._add(link.id, new_counts, spent)

        link = replace(link, folder=str(self.folder), dataset=self.dataset, limits=limits)
        with BudgetFile(state_dir / budget_file.FILE).locked():
            write_checked(state_dir / LINK, "link", asdict(link))
        return link.id

    def adopt(self, state_dirs: Iterable[Path]) -> None:
        """Add what was spent in state directories that are linked to no record, such as those of earlier releases.
        Each belongs to the data set whose budget has paid for its federations, or else to the user's record."""
        for state_dir in state_dirs:
            if (state_dir / LINK).exists():
                continue
            _check_own_files(state_dir)
            if self.dataset in self._datasets_of(state_dir):
                first_digest, counts = _read_ledger(state_dir)
                source = first_digest or str(state_dir.resolve())
                spent = _read_accounts(state_dir, OWN_BUDGET) + self._unpaid_accounts(state_dir, source)
                self._add(source, counts, spent)

    def _unpaid_accounts(self, state_dir: Path, source: str) -> list[Account]:
        """Return the state directory's accounts that no site budget has counted, because no policy had a budget at
        the time.
        """
        in_own_budget = {account.federation for account in _read_accounts(state_dir, OWN_BUDGET)}
        unpaid = [
            account
            for account in _read_accounts(state_dir, budget_file.FILE)
            if account.federation not in in_own_budget
        ]
        for budget in (self.budget, *self._named_budgets()):
            if not unpaid:
                break
            paid = {account.federation for account in budget.read()}
            # A budget names an account by its federation, with or without the source.
            unpaid = [
                account for account in unpaid if not paid & {account.federation, f"{account.federation}/{source}"}
            ]
        return unpaid

    def _named_budgets(self) -> list[BudgetFile]:
        """Return the budget files of all named data sets in this record's folder."""
        return [BudgetFile(file) for file in self.folder.glob("*.json") if file.stem != _USER]

    def _datasets_of(self, state_dir: Path) -> set[str | None]:
        """The data sets whose budgets have paid for a state directory. None stands for the user's record."""
        if _read_accounts(state_dir, OWN_BUDGET):
            return {None}
        uids = {account.federation for account in _read_accounts(state_dir, budget_file.FILE)}
        payers: set[str | None] = set()
        for budget in self._named_budgets():
            if uids and any(account.federation in uids for account in budget.read()):
                payers.add(budget.path.stem)
        return payers or {None}

    def _add(self, source: str, counts: Counter[str], spent: Iterable[Account]) -> None:
        """Increase what is recorded for the state directory `source` to at least these counts and accounts."""
        with self.budget.locked() as accounts:
            divergences_by_key = {account.key: account.divergences for account in accounts}
            for account in spent:
                name = self.account_name(account.federation, account.member, source)
                key = (name, account.member)
                earlier_divergences = divergences_by_key.get(key, largest([]))
                if (account.divergences > earlier_divergences).any():
                    # The record's first account has fixed the order at which its budget is enforced.
                    recorded = self.budget.read()
                    order = recorded[0].order if recorded else account.order
                    divergences_by_key[key] = largest([earlier_divergences, account.divergences])
                    self.budget.save(Account(name, account.member, order, divergences_by_key[key], account.person))

            stored_counts = self._counts_by_source()
            larger_counts = stored_counts.get(source, Counter()) | counts  # The union of counters takes the maximum.
            # Written even if nothing is new, so that an unwritable record is noticed before the learner joins.
            self._save_counts(stored_counts | {source: larger_counts})

    @property
    def _counts_file(self) -> Path:
        return self.budget.path.with_suffix(".counts")

    def _counts_by_source(self) -> dict[str, Counter[str]]:
        """Read the numbers of tasks of each kind, by the ID of the state directory that ran them."""

        def parse(stored: Any) -> dict[str, Counter[str]]:
            return {source: Counter(dict(counts)) for source, counts in stored.items()}

        return read_checked(self._counts_file, "counts", parse) or {}

    def _save_counts(self, counts: Mapping[str, Counter[str]]) -> None:
        write_checked(self._counts_file, "counts", {source: tasks for source, tasks in counts.items() if tasks})


def _check_own_files(state_dir: Path) -> None:
    """Raise RecordError unless the ledger and the budgets are regular files within the state directory. A confined
    study can leave a pipe there, or a link to a file that it cannot read itself."""
    for file in (
        state_dir / ledger.FILE,
        *_own_and_members_files(state_dir, OWN_BUDGET),
        *_own_and_members_files(state_dir, budget_file.FILE),
    ):
        is_own = Path(os.path.realpath(file)).is_relative_to(state_dir.resolve()) and file.is_file()
        if os.path.lexists(file) and not is_own:
            raise RecordError(
                f"what was spent in {state_dir} cannot be counted, because {file} is not a regular file in that "
                "folder; replace it with a copy, or remove it"
            )


def _own_and_members_files(state_dir: Path, name: str) -> list[Path]:
    """Return the path of the file `name` in a state directory, and those of the learners behind its aggregator."""
    return [state_dir / name, *sorted(state_dir.glob(f"{_MEMBERS}/{name}"))]


def _read_accounts(state_dir: Path, name: str) -> list[Account]:
    """Read the accounts in the budget file `name` of a state directory, and of the learners behind its aggregator."""
    return [account for file in _own_and_members_files(state_dir, name) for account in BudgetFile(file).read()]


def _read_ledger(state_dir: Path) -> tuple[str, Counter[str]]:
    """Return the digest of the first entry in a state directory's ledger, and the numbers of its tasks by kind.

    Both are empty if there is no entry. Raises RecordError if the ledger cannot be read.
    """
    file = ledger.file_of(state_dir)
    try:
        return ledger.first_digest(file), Counter(_counted_tasks(ledger.read_ledger(file)))
    except FileNotFoundError:
        return "", Counter()
    except (OSError, ledger.LedgerError) as error:
        raise RecordError(
            f"the site's ledger cannot be read: {error}; restore it from a backup, or move it away to start a new one"
        ) from error


def _counted_tasks(entries: Iterable[ledger.Entry]) -> Iterator[Counted]:
    """Yield the kind of each task in a ledger that counts. Statistics have an entry for each of their sums, and count
    once for each federation."""
    federation = ""
    federations_with_statistics = set()
    for entry in entries:
        match entry["kind"]:
            case "terms":
                federation = entry.get("federationUid", "")
            case "training":
                yield "trainings"
            case "evaluating":
                yield "evaluations"
            case "analysis":
                yield "sums"
            case "statistics" if federation not in federations_with_statistics:
                federations_with_statistics.add(federation)
                yield "statistics"
