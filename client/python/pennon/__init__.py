"""Pennon feature flags, evaluated inside the process from a streamed snapshot.

flags = pennon.Client(["http://127.0.0.1:7400"], environment="production")
if flags.is_enabled("checkout.new-ui", "user-42", {"country": "DE"}):
    ...
"""

from ._client import Client
from ._flags import Flags
from ._subject_flags import SubjectFlags
from ._types import Change, Details, Status

__all__ = ["Change", "Client", "Details", "Flags", "Status", "SubjectFlags"]
