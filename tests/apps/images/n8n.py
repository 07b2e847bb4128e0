"""n8n from npm, laid out like https://github.com/n8n-io/n8n/blob/master/docker/images/n8n/Dockerfile.

No variable is emulated: n8n itself reads all that the module sets.
"""

from tests.apps.image import AppImage

IMAGES = {
    "docker.io/n8nio/n8n": AppImage(
        conda=("nodejs=24",),
        # The installation scripts would compile SQLite, which the module does not use.
        npm=("n8n@2.40.7", "--ignore-scripts"),
        # tini only reaps orphaned processes, and the scenario leaves none.
        files={"usr/bin/tini": '#!/bin/sh\nshift\nexec "$@"\n'},
        run="useradd --create-home --uid 1000 node && ln -s /opt/conda/lib/node_modules /usr/local/lib",
        changes=("USER node", "WORKDIR /home/node", "ENV NODE_ENV=production", 'ENTRYPOINT ["n8n"]'),
    )
}
