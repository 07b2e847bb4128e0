name: deploy

on:
  push:
    branches: [main]
  schedule:
    - cron: '23 4 * * *'
  workflow_dispatch:

permissions: {}

concurrency:
  group: deploy
  cancel-in-progress: false

jobs:
  deploy:
    name: deploy
    if: github.ref == 'refs/heads/main'
    runs-on: ubuntu-latest
    timeout-minutes: 30
    environment: deploy
    permissions:
      contents: write # to publish the deploy branch and each node's ref
    steps:
      - name: Install gitmesh
        env:
          SOURCE: ${{ vars.GITMESH_SOURCE }}
        run: |
          python3 -m venv "$RUNNER_TEMP/gitmesh"
          "$RUNNER_TEMP/gitmesh/bin/pip" --disable-pip-version-check install --quiet "gitmesh @ $SOURCE"
          echo "$RUNNER_TEMP/gitmesh/bin" >> "$GITHUB_PATH"
      - name: Deploy
        env:
          KEY: ${{ secrets.GITMESH_DEPLOY_KEY }}
          TOKEN: ${{ github.token }}
          SERVER: ${{ github.server_url }}
          ORIGIN: ${{ vars.GITMESH_ORIGIN || format('{0}/{1}.git', github.server_url, github.repository) }}
        run: |
          umask 077
          printf '%s\n' "$KEY" > "$RUNNER_TEMP/deploy.key"
          printf 'https://x-access-token:%s@%s\n' "$TOKEN" "${SERVER#https://}" > "$RUNNER_TEMP/credentials"
          unset KEY TOKEN
          trap 'rm -f "$RUNNER_TEMP/deploy.key" "$RUNNER_TEMP/credentials"' EXIT
          gitmesh deploy --wait 20 --origin "$ORIGIN" --key "$RUNNER_TEMP/deploy.key" \
            --credentials "$RUNNER_TEMP/credentials" --cache "$RUNNER_TEMP/controller.git"
