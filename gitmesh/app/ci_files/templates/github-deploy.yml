# The controller: resolves, approves and publishes main for the nodes to pull. A daily run renews the deployment before
# it expires. If operators approve changes, start this workflow after the last signature or wait for the daily run.
# Store the controller key as the secret GITMESH_DEPLOY_KEY in the environment `deploy`. Restrict that environment to
# the branch main, or anyone who can push a branch can read the key.
# If a node runs the controller, this workflow is inactive until it has that secret (see `gitmesh help ci`).
#
# During a staged rollout, or after a service moves to another provider, the controller reads node reports from the
# mailbox. Set the secret GITMESH_MAILBOX in the same environment to an SSH key with read access to the mailbox,
# or to a token if the mailbox URL in mesh.yaml uses HTTPS.
name: deploy

on:
  push:
    branches: [main]
  schedule:
    - cron: '23 4 * * *'
  workflow_dispatch:
    inputs:
      restored:
        description: This repository was restored from a backup (see `gitmesh help restore-git-host`)
        type: boolean
        default: false

permissions: {}

# Run one deployment at a time. A newer run may replace a queued run, but never cancels one in progress.
concurrency:
  group: deploy
  cancel-in-progress: false

jobs:
  deploy:
    name: deploy
    if: github.ref == 'refs/heads/main'
    runs-on: ubuntu-latest
    timeout-minutes: 360
    environment: deploy
    permissions:
      contents: write # to publish the deploy branch and each node's ref
      actions: write # to keep the schedule enabled
    env:
      HAS_KEY: ${{ secrets.GITMESH_DEPLOY_KEY != '' }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Install gitmesh
        if: env.HAS_KEY == 'true'
        run: |
          python3 -m venv "$RUNNER_TEMP/gitmesh"
          "$RUNNER_TEMP/gitmesh/bin/pip" --disable-pip-version-check install --quiet -r .github/requirements.txt
          echo "$RUNNER_TEMP/gitmesh/bin" >> "$GITHUB_PATH"
      - name: Deploy
        env:
          GITMESH_CONTROLLER: ci # a node's controller yields to these deployments
          KEY: ${{ secrets.GITMESH_DEPLOY_KEY }}
          MAILBOX: ${{ secrets.GITMESH_MAILBOX }}
          GH_TOKEN: ${{ github.token }}
          HOST: ${{ github.server_url }}
          ORIGIN: ${{ vars.GITMESH_ORIGIN || github.repository }}
          WAIT: ${{ vars.GITMESH_WAIT }} # minutes; must exceed `rollout.healthy` in mesh.yaml
          RESTORED: ${{ inputs.restored && 'yes' || '' }}
        # gitmesh retries if another deployment is published first. Secrets are never passed as arguments.
        run: |
          if [ -z "$KEY" ]; then
            [ -e trust/1.root.json ] || { echo '::notice::Nothing to deploy until you run gitmesh genesis.'; exit 0; }
            if grep -rqE '^([^#]*[^#a-z-])?mesh-controller' assignments; then
              echo '::notice::This workflow is inactive, because a node runs the controller.'
              exit 0
            fi
            echo '::error::Store the controller key as the secret GITMESH_DEPLOY_KEY in the environment "deploy".'
            exit 1
          fi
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
          # The first credential matches URLs without a user, as in mesh.yaml. This one matches ORIGIN above.
          printf 'https://x-access-token:%s@%s\n' "$GH_TOKEN" "$HOST" >> "$RUNNER_TEMP/credentials"
          unset KEY MAILBOX GH_TOKEN
          gitmesh deploy ${RESTORED:+--restored} --wait "${WAIT:-20}" --origin "$ORIGIN" --key "$RUNNER_TEMP/deploy.key" \
            --credentials "$RUNNER_TEMP/credentials" --cache "$RUNNER_TEMP/controller.git"
      - name: Keep the schedule enabled
        # GitHub disables schedules in a public repository after 60 days without activity. This resets that period.
        if: always() && github.event_name == 'schedule'
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: gh workflow enable deploy.yml
