#!/bin/sh
# Starts ReleasedClient.java, which scripts/compat compiles beside a copy of this script.
built=$(dirname "$0")
exec java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp "$built:$built/*" ReleasedClient "$@"
