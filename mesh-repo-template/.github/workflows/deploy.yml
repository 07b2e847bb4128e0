# The controller: what is merged is resolved, approved and published; the nodes pull it. Where operators approve, it
# publishes what they signed: start it after the last signature, or it does so the next day. Its key is the secret
# GITMESH_DEPLOY_KEY of the environment `deploy`. Limit that environment to the branch main, or whoever can push a
# branch can read the key. A day without a merge renews what stands, before it expires.
#
# Where a rollout waits for its first nodes, or a service has moved to another provider, it reads what the nodes report
# in the mailbox: the secret GITMESH_MAILBOX of that environment is an ssh key that may read there or, where mesh.yaml
# has the mailbox by https, a token.
name: deploy

on:
  push:
    branches: [main]
  schedule:
    - cron: '23 4 * * *'
  workflow_dispatch:
    inputs:
      restored:
        description: This repository was restored from a backup (gitmesh's docs/how-to/restore-git-host.md)
        type: boolean
        default: false

permissions: {}

# One at a time. What waits may be overtaken by a newer one, and what runs is never cut off.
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
        # A deploy that another one overtook resolves anew by itself. No secret is an argument of a program.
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
          # The first line is for who names no user, as mesh.yaml does, and this one for origin above.
          printf 'https://x-access-token:%s@%s\n' "$GH_TOKEN" "$HOST" >> "$RUNNER_TEMP/credentials"
          unset KEY MAILBOX GH_TOKEN
          gitmesh deploy ${RESTORED:+--restored} --wait 20 --origin "$ORIGIN" --key "$RUNNER_TEMP/deploy.key" \
            --credentials "$RUNNER_TEMP/credentials" --cache "$RUNNER_TEMP/controller.git"
      - name: Stay enabled
        # GitHub ends the schedule of a public repository after 60 days without a change; this begins them anew.
        if: always() && github.event_name == 'schedule'
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: gh workflow enable deploy.yml
