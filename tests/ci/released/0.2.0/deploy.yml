name: deploy

on:
  push:
    branches: [main]
  schedule:
    - cron: '23 4 * * *'
  workflow_dispatch:
    inputs:
      restored:
        description: This repository was restored from a backup (gitmesh's docs/trust.md)
        type: boolean
        default: false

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
      actions: write # to stay enabled
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Install gitmesh
        run: |
          python3 -m venv "$RUNNER_TEMP/gitmesh"
          "$RUNNER_TEMP/gitmesh/bin/pip" --disable-pip-version-check install --quiet -r .github/requirements.txt
          echo "$RUNNER_TEMP/gitmesh/bin" >> "$GITHUB_PATH"
      - name: Deploy
        env:
          KEY: ${{ secrets.GITMESH_DEPLOY_KEY }}
          MAILBOX: ${{ secrets.GITMESH_MAILBOX }}
          GH_TOKEN: ${{ github.token }}
          HOST: ${{ github.server_url }}
          ORIGIN: ${{ vars.GITMESH_ORIGIN || github.repository }}
          RESTORED: ${{ inputs.restored && 'yes' || '' }}
        run: |
          umask 077
          HOST=${HOST#https://}
          case $ORIGIN in *:*) ;; *) ORIGIN=https://x-access-token@$HOST/$ORIGIN.git ;; esac
          printf '%s\n' "$KEY" > "$RUNNER_TEMP/deploy.key"
          trap 'rm -f "$RUNNER_TEMP/deploy.key" "$RUNNER_TEMP/credentials"; ssh-agent -k > /dev/null 2>&1 || true' EXIT
          case $MAILBOX in
            *'PRIVATE KEY'*)
              eval "$(ssh-agent -s)" > /dev/null && ssh-add -q - <<< "$MAILBOX"
              mkdir -p ~/.ssh && gh api meta --jq ".ssh_keys[] | \"$HOST \" + ." >> ~/.ssh/known_hosts ;;
            ?*) printf 'https://mailbox:%s@%s\n' "$MAILBOX" "$HOST" > "$RUNNER_TEMP/credentials" ;;
          esac
          printf 'https://x-access-token:%s@%s\n' "$GH_TOKEN" "$HOST" >> "$RUNNER_TEMP/credentials"
          unset KEY MAILBOX GH_TOKEN
          gitmesh deploy ${RESTORED:+--restored} --wait 20 --origin "$ORIGIN" --key "$RUNNER_TEMP/deploy.key" \
            --credentials "$RUNNER_TEMP/credentials" --cache "$RUNNER_TEMP/controller.git"
      - name: Stay enabled
        if: always() && github.event_name == 'schedule'
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: gh workflow enable deploy.yml
