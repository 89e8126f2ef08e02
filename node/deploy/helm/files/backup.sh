# Takes and verifies a backup in the current directory, then deletes all but the newest $KEEP.
set -euo pipefail

pennon backup --force --timeout 10m "$PREFIX.unverified"
pennon backup verify "$PREFIX.unverified"
mv -v "$PREFIX.unverified" "$PREFIX-$(date -u +%Y%m%dT%H%M%SZ).backup"
sync .
printf '%s\n' "$PREFIX"-????????T??????Z.backup | head -n "-$KEEP" | xargs -r rm -v
