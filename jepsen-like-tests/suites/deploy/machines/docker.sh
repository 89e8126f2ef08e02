# A Docker engine, with stand-ins for the base images: debian:bookworm-slim already has curl, jq and ca-certificates, and in
# the Rust image `cargo` and `objcopy` only deliver a script that prints cargo's arguments.
. /lab/machines/lib.sh
start dockerd --data-root /var/lib/box/docker --exec-opt native.cgroupdriver=cgroupfs
within 300 docker info
# Unlike `docker import`, this does not compress the layer.
printf 'FROM scratch\nCOPY . /\nRUN rm /etc/apt/sources.list\n' | docker build -q -t debian:bookworm-slim -f - /substrates/slim
docker build -q -t "$(grep -o 'rust:[^ ]*' /lab/home/deploy/Dockerfile)" - <<'END'
FROM debian:bookworm-slim
COPY --chmod=755 <<'CARGO' /usr/local/bin/cargo
#!/bin/sh -e
ls node/deploy/systemd/pennon.service # The binary includes it.
printf '#!/bin/sh\necho %s\n' "$*" | install -D /dev/stdin target/dist/pennon
CARGO
COPY --chmod=755 <<'OBJCOPY' /usr/local/bin/objcopy
#!/bin/sh
cp "$2" "$3"
OBJCOPY
END
printf 'FROM debian:bookworm-slim\nENTRYPOINT ["sleep", "infinity"]\n' | docker build -q -t local/pause:1 -
ready
