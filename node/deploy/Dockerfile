# From the repository root: docker build -f node/deploy/Dockerfile -t pennon .
# From an unpacked release, without compiling: docker build -f deploy/Dockerfile -t pennon .
FROM rust:1.95-bookworm AS build
WORKDIR /src
COPY . .
# For `pennon --version`: the build context has no Git history.
ARG PENNON_COMMIT=
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/src/target \
    cargo build --locked --profile dist -p pennon-node --features jemalloc,kafka \
    && objcopy --strip-debug target/dist/pennon /pennon

FROM debian:bookworm-slim AS runtime
# Sinks use the system's CA certificates, Compose's health check uses curl, and the Helm hook uses jq.
RUN apt-get update \
    && apt-get install -y --no-install-recommends ca-certificates curl jq \
    && rm -rf /var/lib/apt/lists/* \
    && install -d -o 10001 -g 10001 -m 700 /var/lib/pennon
USER 10001:10001
WORKDIR /var/lib/pennon
# The root is read-only in Compose and the chart, and `backup -` verifies a temporary copy.
ENV TMPDIR=/var/lib/pennon
EXPOSE 7400 7500
ENTRYPOINT ["pennon"]

FROM runtime AS release
COPY --chmod=755 pennon /usr/local/bin/pennon
# Fails if the binary needs another CPU architecture or a newer glibc.
RUN pennon --version

# The last stage is the default. In a release, `FROM release` follows.
FROM runtime AS source
COPY --from=build /pennon /usr/local/bin/pennon
