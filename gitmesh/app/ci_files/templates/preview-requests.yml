# Opens and closes previews in __MESH__. `gitmesh forge setup` overwrites this file.
# A request is an issue with the title "SERVICE NUMBER" and the text "deploy TAG" or "close". Requests are untrusted.
# Anyone who can push to this repository can read MESH_TOKEN, which can change production.
name: preview requests

# There is no concurrency group, because it would drop queued requests. The push to main serialises them.
on:
  issues:
    types: [opened]
  schedule:
    - cron: '41 */6 * * *'

permissions: {}

defaults:
  run:
    shell: bash

jobs:
  request:
    name: request
    runs-on: __RUNNER__
    timeout-minutes: 15
    permissions:
      issues: write # to answer the request
    env:
      SERVER: ${{ github.server_url }} # may end with a slash
      ISSUES: ${{ github.api_url }}/repos/${{ github.repository }}/issues
      ISSUE: ${{ github.event.issue.number }}
    steps:
      - name: Clone the mesh
        env:
          MESH_TOKEN: ${{ secrets.MESH_TOKEN }}
        run: |
          git clone --quiet --branch main -c user.name=Previews -c user.email=ci@gitmesh.invalid -c credential.helper= \
            -c credential.helper='!f() { echo username=previews; echo "password=$MESH_TOKEN"; }; f' \
            "${SERVER%/}/__MESH__.git" . && exit 0
          echo 'Cannot clone the mesh. The secret MESH_TOKEN may be missing or expired.' > "$RUNNER_TEMP/answer"
          exit 1
      - name: Install gitmesh
        run: |
          command -v skopeo || $(command -v sudo) sh -c 'apt-get update -q && apt-get install -qy skopeo'
          python3 -m venv "$RUNNER_TEMP/gitmesh"
          "$RUNNER_TEMP/gitmesh/bin/pip" --disable-pip-version-check install --quiet -r .__KIND__/requirements.txt
          echo "$RUNNER_TEMP/gitmesh/bin" >> "$GITHUB_PATH"
      - name: Change the preview
        env:
          SERVICES: '__SERVICES__'
          MESH_TOKEN: ${{ secrets.MESH_TOKEN }}
          REGISTRY_LOGINS: ${{ secrets.REGISTRY_LOGINS }}
          JOB_TOKEN: ${{ github.token }}
        run: |
          finish() {
            echo "$1" > "$RUNNER_TEMP/result"
            echo "$2" > "$RUNNER_TEMP/answer"
            if [ "$1" = failed ]; then exit 1; else exit 0; fi
          }

          arguments=(--prune) subject='Close expired previews'
          if [ -n "$ISSUE" ]; then
            # Read the request from the event file, so that no runner can evaluate it as an expression.
            title=$(jq -r .issue.title "$GITHUB_EVENT_PATH")
            body=$(jq -r .issue.body "$GITHUB_EVENT_PATH")
            [[ $title =~ ^([a-z0-9-]+)\ ([1-9][0-9]*)$ ]] || finish failed 'The title must be "SERVICE NUMBER".'
            service=${BASH_REMATCH[1]} number=${BASH_REMATCH[2]}
            [[ " $SERVICES " = *" $service "* ]] ||
              finish failed "Add $service to previews.ci.services in mesh.yaml, then run gitmesh forge setup."
            if [ "$body" = close ]; then
              arguments=("$service" "$number" --close) subject="Close the preview $service-pr-$number"
            elif [[ $body =~ ^deploy\ ([A-Za-z0-9_][A-Za-z0-9_.-]*(@sha256:[0-9a-f]{64})?)$ ]]; then
              arguments=("$service" "$number" "${BASH_REMATCH[1]}")
              subject="Deploy the preview $service-pr-$number with ${BASH_REMATCH[1]%@*}"
            else
              finish failed 'The text must be "deploy TAG" or "close".'
            fi
          fi

          output=$RUNNER_TEMP/output.json
          export REGISTRY_AUTH_FILE=$RUNNER_TEMP/auth.json
          trap 'rm -f "$REGISTRY_AUTH_FILE"' EXIT
          umask 077
          jq -Rn '[inputs | capture("(?<host>\\S+) +(?<user>\\S+) +(?<password>[^\r]+)")
            | {(.host): {auth: "\(.user):\(.password)" | @base64}}] | {auths: (add // {})}' \
            <<< "$REGISTRY_LOGINS" > "$REGISTRY_AUTH_FILE"

          # After a lost race, repeat the command instead of rebasing, so that it checks the limits again.
          git fetch --quiet origin
          for _ in {1..30}; do
            git reset --quiet --hard origin/main
            gitmesh preview "${arguments[@]}" --format json > "$output" ||
              finish failed "$(jq -r '.error.message // (.refusals[] | "refused[\(.code)]: \(.message)", .answers[].text)' "$output")"
            if [ -n "$ISSUE" ]; then
              recent=$(curl -fsS --retry 3 -H @- "$ISSUES?state=all" <<< "Authorization: Bearer $JOB_TOKEN")
              newest=$(jq --arg title "$title" 'map(select(.title == $title).number) | max // 0' <<< "$recent")
              [ "$newest" -le "$ISSUE" ] || finish superseded "Request $newest replaces this one."
            fi
            answer=$(jq -r 'if .preview then .preview | "Preview: \(.url // .name) (expires \(.expires))"
                + "\n\nThe deployment is requested, and can take a few minutes. `gitmesh status` shows the result."
              elif env.ISSUE == "" then "Expired previews: \(.closed)"
              else "The preview is closed." end' "$output")
            git add --all
            git diff --quiet --staged && finish ok "$answer"
            base=$(git rev-parse HEAD)
            git commit --quiet --message "$subject"
            git push --quiet origin HEAD:main && finish ok "$answer"
            sleep $((RANDOM % 4 + 1))
            git fetch --quiet origin
            [ "$(git rev-parse origin/main)" != "$base" ] ||
              finish failed 'The push was rejected. Check that MESH_TOKEN belongs to previews.ci.account, and run gitmesh forge setup.'
          done
          finish failed 'The mesh kept changing. Run the job again.'
      - name: Answer the request
        if: always()
        env:
          JOB_TOKEN: ${{ github.token }}
        run: |
          api() { curl -fsS --retry 3 -H @- -H 'Content-Type: application/json' "$@" <<< "Authorization: Bearer $JOB_TOKEN"; }
          cd "$RUNNER_TEMP"
          [ -s result ] || echo failed > result
          grep -s . answer || echo "The job failed. See its log in $GITHUB_REPOSITORY." > answer
          [ -n "$ISSUE" ] || exit 0
          jq -Rs --arg result "$(cat result)" '{body: "<!-- result: \($result) -->\n\(.[:20000])"}' answer > comment.json
          api "$ISSUES/$ISSUE/comments" -d @comment.json -o /dev/null
          api "$ISSUES/$ISSUE" -X PATCH -d '{"state": "closed"}' -o /dev/null
