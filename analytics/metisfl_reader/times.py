"""Reads the time of day that follows a date, and finds the local time that it stands for.

People's habits follow the local clock, so a time is read as it is written. Only a time in UTC does not show that clock.
The time zone of the machine is never used, because it would make the result depend on where a file is read.
"""

import datetime
import re

_TIME = re.compile(
    r"(?:,? |[t:])(?P<hour>\d\d?):(?P<minute>\d\d)(?::[0-6]\d(?:[.,]\d+)?)? ?(?P<half>[ap]m)? ?"
    r"(?P<zone>z|utc|gmt|(?P<sign>[-+])(?P<hours>\d\d)(?::?(?P<minutes>[0-5]\d))?)?",
    re.ASCII,
)


def with_time(date: datetime.datetime, text: str) -> datetime.datetime:
    """Add the hour, the minute and any offset in a text such as " 8:30 pm" or "t20:30:00+02:00" to a date.

    24:00 is the start of the next day, as in ISO 8601. Raises ValueError if the text is no time.
    """
    match = _TIME.fullmatch(text)
    if match is None:
        raise ValueError(text)
    hour = int(match["hour"])
    if match["half"]:
        if not 1 <= hour <= 12:
            raise ValueError(text)
        hour = hour % 12 + (12 if match["half"] == "pm" else 0)

    offset = datetime.timedelta(hours=int(match["hours"] or 0), minutes=int(match["minutes"] or 0))
    zone = datetime.timezone(-offset if match["sign"] == "-" else offset) if match["zone"] else None
    minute = int(match["minute"])
    if (hour, minute) == (24, 0):
        return date.replace(tzinfo=zone) + datetime.timedelta(days=1)
    return date.replace(hour=hour, minute=minute, tzinfo=zone)


def is_in_utc(moment: datetime.datetime) -> bool:
    return moment.utcoffset() == datetime.timedelta(0)


def local(moment: datetime.datetime, zone: datetime.tzinfo | None) -> datetime.datetime:
    """Return the time on the clocks of the site's `zone`. A time without an offset is local already."""
    return moment if zone is None or moment.tzinfo is None else moment.astimezone(zone)
