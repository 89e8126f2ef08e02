# The startup probe. A pod with a new revision, or on another machine, must first reach a leader. Otherwise one that is cut
# off from a healthy cluster would count as available, and a rolling update or a drain would stop the next voter.
joined=/var/lib/pennon/joined

passes() {
    curl --fail --silent --show-error --insecure --noproxy '*' --max-time 2 "$1"
}

if grep -qsxF "$POD_REVISION $POD_MACHINE" $joined; then
    # An image of 0.3.0 knows only the second.
    passes "$1?for=startup" || passes "$1"
else
    passes "$1" && { echo "$POD_REVISION $POD_MACHINE" >$joined || true; }
fi
