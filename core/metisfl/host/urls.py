"""Hides the secrets in URLs, for messages, logs and pages."""

import re

# A URL may contain quotes. One at its end belongs to the text around it.
_URL = re.compile(r"""://([^\s/?#]*@)?([^\s?]*)(\?\S*[^\s'"])?""")


def redacted(text: str) -> str:
    """`text` with `…` for the credentials and the query of each URL. A presigned URL has its signature in the query."""
    return _URL.sub(_without_secrets, text)


def _without_secrets(url: re.Match[str]) -> str:
    credentials, host_and_path, query = url.groups()
    hidden_credentials = "…@" if credentials else ""
    hidden_query = "?…" if query else ""
    return f"://{hidden_credentials}{host_and_path}{hidden_query}"
