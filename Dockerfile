# Builds an image with tenured and tenure on a small Debian. Both base images are arguments, so that a machine without access to a registry can build with its
# own (tests/docker/compose.sh does so). The build needs no protoc, because the gRPC code is committed.
ARG RUST_IMAGE=rust:1.100-bookworm
ARG RUNTIME_IMAGE=debian:bookworm-slim

FROM ${RUST_IMAGE} AS build
WORKDIR /src
COPY . .
# The commit that `--version` shows.
ARG TENURE_COMMIT
# `dist` makes the fastest programs. `release`, which docker-compose.yml chooses, builds in less than half the time.
ARG PROFILE=dist
# Without debug information the programs are a quarter of the size, and backtraces still name functions.
RUN case "$PROFILE" in release | dist) ;; *) echo "the profile must be release or dist, not $PROFILE" >&2; exit 2 ;; esac \
    && CARGO_PROFILE_DIST_DEBUG=false cargo build --profile "$PROFILE" --locked --bin tenured --bin tenure \
    && mkdir /programs && cp "target/$PROFILE/tenured" "target/$PROFILE/tenure" /programs

FROM ${RUNTIME_IMAGE}
# The directories get their owner before volumes are mounted on them, because a new named volume takes over that owner.
RUN groupadd --system --gid 7400 tenure \
    && useradd --system --uid 7400 --gid tenure --no-create-home --shell /usr/sbin/nologin tenure \
    && install -d -o tenure -g tenure -m 0700 /var/lib/tenure /var/backups/tenure /authority /certificates
COPY --from=build /programs/ /usr/local/bin/
# Backups to S3 and the keys of identity providers need the public authorities, which the small Debian lacks.
# This COPY is the last one: if it changes nothing in another base, the classic builder of Docker fails at the next.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
# Kubernetes can verify that a user is not root only if it is a number.
USER 7400:7400
WORKDIR /var/lib/tenure
VOLUME /var/lib/tenure
# The ports for clients, peers, HTTP and Kubernetes clients.
EXPOSE 7400 7401 7402 7403
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=10s --timeout=3s --start-period=10s --retries=3 CMD ["tenured", "health"]
ENTRYPOINT ["tenured"]
CMD ["serve", "--config", "/etc/tenure/node.toml"]
