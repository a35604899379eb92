# Builds the example service. The context is the root of the repository, which has the SDK.
ARG RUST_IMAGE=rust:1.100-bookworm
ARG RUNTIME_IMAGE=debian:bookworm-slim

FROM ${RUST_IMAGE} AS build
WORKDIR /src
COPY . .
RUN cargo build --profile release --locked --bin example-service

FROM ${RUNTIME_IMAGE}
# A new volume takes the owner of this directory.
RUN install -d -o 10001 -g 10001 /reports
COPY --from=build /src/target/release/example-service /usr/local/bin/
USER 10001:10001
ENV LISTEN=0.0.0.0:8080 REPORT_FILE=/reports/report.txt
EXPOSE 8080
# The image has no curl.
HEALTHCHECK --interval=5s --timeout=3s CMD ["bash", "-c", \
    "exec 3<>/dev/tcp/127.0.0.1/8080 && printf 'GET /healthz HTTP/1.0\\r\\n\\r\\n' >&3 && grep -q '^HTTP/1.. 200' <&3"]
ENTRYPOINT ["example-service"]
