"""The rows that criteria have excluded, in the documents of statistics and analyses."""

from pydantic import Field

from metisfl.api.documents import _Document
from metisfl.api.kinds import Count


class Exclusion(_Document):
    """A box of a flow chart. A row counts for the first criterion that it fails. Small counts are merged."""

    criteria: list[str] = Field(description="The parts of `where` of which these rows fail one")
    undecided: bool = Field(
        default=False, description="Includes the rows that fail no criterion, but lack a value to decide one"
    )
    rows: Count | None = Field(default=None, description="Null if fewer than minCount")

    @property
    def reason(self) -> str:
        """Why the rows were excluded, in words."""
        reasons = [f"not ({criterion})" for criterion in self.criteria]
        if self.undecided:
            reasons.append("a missing value in a criterion")
        return ", or ".join(reasons)
