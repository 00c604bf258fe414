"""Reports how many sites contribute to a result, and which missing columns exclude the others.

Both are known from the census, the first query of a study.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from metisfl import text
from metisfl.api.analyses import AnalysisResult, Problem, ProblemReason
from metisfl_analyses.built_in import listed


@dataclass(frozen=True)
class Coverage:
    """The sites on which one analysis rests. A group behind an aggregator counts as one site."""

    contributors: int
    """The number of contributors, without those that the analysis leaves out on purpose."""

    sites: int
    """The number of contributors that have rows which the analysis can use."""

    lacking: list[str]
    """The columns that it reads, and in which some contributor has no value."""

    constant: list[str]
    """The columns that have one value at some site, for a user's analysis with masks. The census cannot tell whether
    other sites have that value too. Built-in analyses count the sites behind each value themselves."""

    def added_to(self, result: AnalysisResult, left_out: Sequence[str] = ()) -> AnalysisResult:
        """Return the result with its sites and their problems.

        `left_out` has the names of the sites without usable rows, unless masks hide them.
        """
        problems = list(result.problems)
        if unused_count := self.contributors - self.sites:
            unused_sites = text.listed(left_out) if len(left_out) == unused_count else text.plural(unused_count, "site")
            message = (
                f"the result rests on {self.sites} of {self.contributors} sites: no row of {unused_sites} can be used"
            )
            if self.lacking:
                message += f"; at some sites, {listed(self.lacking, 'or')} is missing in all rows"
            problems.insert(0, Problem(reason=ProblemReason.SITES_LEFT_OUT, message=message, terms=self.lacking))
        if self.constant:
            message = (
                f"some sites have only one value of {listed(self.constant, 'or')}; if few other sites have that value, "
                "sums for each value reveal these sites' own sums despite their masks; review the result before you "
                "pass it on"
            )
            problems.append(Problem(reason=ProblemReason.DISCLOSURE_NOT_CHECKED, message=message, terms=self.constant))
        return result.model_copy(update={"sites": self.sites, "problems": problems})
