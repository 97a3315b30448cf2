# SPDX-License-Identifier: MIT
# The container image: the program and root certificates.
# Usage, from the top of the repository: docker build -f docker/Dockerfile -t piko .
ARG BASE=docker.io/library/swift:6.3-bookworm

FROM ${BASE} AS build
RUN apt-get -qq update && apt-get -qq install -y --no-install-recommends ca-certificates make
WORKDIR /piko
COPY . .
RUN make build && docker/rootfs /files .build/release/piko && mkdir /state

FROM scratch
ARG VERSION=dev
LABEL org.opencontainers.image.title="piko" \
    org.opencontainers.image.description="Tunnels to services that have no public address" \
    org.opencontainers.image.licenses="MIT" \
    org.opencontainers.image.version="${VERSION}"
COPY --from=build /files /
# A new volume at this path gets its owner from the image.
COPY --from=build --chown=65532:65532 /state /var/lib/piko
USER 65532:65532
EXPOSE 8000 8001 8002 8003
ENTRYPOINT ["/piko"]
