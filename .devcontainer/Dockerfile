# SPDX-License-Identifier: MIT
# The machine of the workflows, and of editors that read devcontainer.json. `make test` installs the rest.
FROM swift:6.3-bookworm
RUN apt-get -qq update && apt-get -qq install -y --no-install-recommends ca-certificates git make python3 \
    && git config --system --add safe.directory '*'
# Installs helm and the other programs that Debian lacks.
COPY --from=mambaorg/micromamba:2 /bin/micromamba /usr/local/bin/
# Keeps root's files out of the checkout.
ENV PYTHONPYCACHEPREFIX=/tmp/pycache
WORKDIR /piko
