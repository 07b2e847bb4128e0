# Deploys a preview of each pull request, posts its link and closes it afterwards (see `gitmesh help previews deploy-previews-from-ci`).
# Copy this file to .__KIND__/workflows/preview.yml in the application's repository, and check SERVICE and IMAGE.
# It needs the secrets PREVIEW_TOKEN, REGISTRY_USER and REGISTRY_PASSWORD.
name: preview

on:
  pull_request:
    types: [opened, reopened, synchronize, closed]

permissions: {}

defaults:
  run:
    shell: bash

jobs:
  preview:
    name: preview
    # Forks and Dependabot get no secrets, so they get no preview even if they remove this condition.
    if: github.event.pull_request.head.repo.full_name == github.repository && github.actor != 'dependabot[bot]'
    runs-on: ubuntu-latest
    timeout-minutes: 60
    permissions:
      contents: read # to build the image
      pull-requests: write # to post the link
    env:
      SERVICE: '__SERVICE__'
      IMAGE: '__IMAGE__'
      REQUESTS: __REQUESTS__
      NUMBER: ${{ github.event.pull_request.number }}
      COMMIT: ${{ github.event.pull_request.head.sha }}
      TAG: pr-${{ github.event.pull_request.number }}-${{ github.event.pull_request.head.sha }}
    steps:
      - name: Check out the pull request
        if: github.event.action != 'closed'
        env:
          JOB_TOKEN: ${{ github.token }}
        run: |
          git init --quiet --object-format=sha1 .
          git -c credential.helper= -c credential.helper='!f() { echo username=job; echo "password=$JOB_TOKEN"; }; f' \
            fetch --quiet --depth 1 "${GITHUB_SERVER_URL%/}/$GITHUB_REPOSITORY.git" "$COMMIT"
          git checkout --quiet --detach "$COMMIT"
          [ -z "$(git ls-files .gitmodules ':(attr:filter=lfs)')" ] ||
            echo '::warning::This step fetches no submodules or LFS files. If the image needs them, use actions/checkout.'
      - name: Build and push the image
        if: github.event.action != 'closed'
        env:
          REGISTRY_USER: ${{ secrets.REGISTRY_USER }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
        run: |
          docker login "${IMAGE%%/*}" --username "$REGISTRY_USER" --password-stdin <<< "$REGISTRY_PASSWORD"
          docker build --tag "$IMAGE:$TAG" .
          docker push "$IMAGE:$TAG"
      - name: Request the preview and post its link
        env:
          PREVIEW_TOKEN: ${{ secrets.PREVIEW_TOKEN }}
          JOB_TOKEN: ${{ github.token }}
          APPLICATION: ${{ github.api_url }}/repos/${{ github.repository }}
          ACTION: ${{ github.event.action }}
        run: |
          api() { curl -fsS --retry 3 -H @- -H 'Content-Type: application/json' "${@:2}" <<< "Authorization: Bearer $1"; }
          fail() { echo "::error::$1"; exit 1; }
          by_ci='map(select(.user.login | IN("github-actions[bot]", "gitea-actions")))'

          # A slow build must not replace a newer preview or reopen a closed one.
          request="deploy $TAG" expected=$COMMIT
          [ "$ACTION" != closed ] || request=close expected=closed
          current=$(api "$JOB_TOKEN" "$APPLICATION/pulls/$NUMBER" | jq -r 'if .state == "open" then .head.sha else .state end')
          [ "$current" = "$expected" ] || { echo 'The pull request has changed since this job began.'; exit 0; }

          json=$(jq -n --arg title "$SERVICE $NUMBER" --arg body "$request" '{$title, $body}')
          issue=$(api "$PREVIEW_TOKEN" "$REQUESTS" -d "$json") ||
            fail "Cannot open an issue at $REQUESTS. The secret PREVIEW_TOKEN may be missing or expired."
          page=$(jq -r .html_url <<< "$issue")
          echo "Waiting for $page"
          answer=
          until [ -n "$answer" ]; do
            [ "$SECONDS" -lt 1200 ] || fail "$page was not answered. Check the runner and the workflow of that repository."
            sleep $((SECONDS / 30 + 2))
            answer=$(api "$PREVIEW_TOKEN" "$REQUESTS/$(jq .number <<< "$issue")/comments" | jq "$by_ci" |
              jq -r 'map(.body | select(startswith("<!-- result: "))) | last // empty')
          done
          read -r _ _ result _ <<< "$answer"
          text=$(tail -n +2 <<< "$answer")
          echo "$text"
          [ "$result" != superseded ] || exit 0
          [ "$result" = ok ] || text="The preview could not be changed. See the job's log."

          mark="<!-- preview of $SERVICE -->"
          json=$(jq -n --arg mark "$mark" --arg text "$text" '{body: "\($mark)\n\($text)\n\nCommit: \(env.COMMIT)"}')
          ours=$(api "$JOB_TOKEN" "$APPLICATION/issues/$NUMBER/comments?per_page=100" | jq "$by_ci" |
            jq --arg mark "$mark" 'map(select(.body | startswith($mark)))[0].id // empty')
          if [ -n "$ours" ]; then
            api "$JOB_TOKEN" "$APPLICATION/issues/comments/$ours" -X PATCH -d "$json" -o /dev/null
          else
            api "$JOB_TOKEN" "$APPLICATION/issues/$NUMBER/comments" -d "$json" -o /dev/null
          fi
          [ "$result" = ok ] || fail "The preview could not be changed: $page"
