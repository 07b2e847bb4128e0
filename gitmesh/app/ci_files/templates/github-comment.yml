# Posts the output of `check` as a pull request comment. `check` runs the pull request's code without write access.
# This workflow has write access, so it runs from main and takes only that output from the pull request.
name: comment

on:
  workflow_run: # zizmor: ignore[dangerous-triggers] no code from the pull request is checked out or run here
    workflows: [check]
    types: [completed]

permissions: {}

concurrency:
  group: comment-${{ github.event.workflow_run.head_repository.id }}-${{ github.event.workflow_run.head_branch }}
  cancel-in-progress: true

jobs:
  comment:
    name: comment
    # On GitHub Enterprise Server, the check cannot upload its output. Read its job summary there.
    if: github.event.workflow_run.event == 'pull_request' && github.server_url == 'https://github.com'
    runs-on: ubuntu-latest
    timeout-minutes: 5
    permissions:
      actions: read # to download the output of the check
      pull-requests: write # to post the comment
    env:
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
      RUN: ${{ github.event.workflow_run.id }}
      COMMIT: ${{ github.event.workflow_run.head_sha }}
      BRANCH: ${{ github.event.workflow_run.head_repository.owner.login }}:${{ github.event.workflow_run.head_branch }}
    steps:
      - name: Comment on the pull request
        # The output is untrusted, so ask GitHub for the open pull request whose head commit was checked.
        run: |
          number=$(gh api --method GET "repos/$GH_REPO/pulls" -f state=open -f "head=$BRANCH" \
            --jq "map(select(.head.sha == \"$COMMIT\")) | .[0].number // empty")
          [ -n "$number" ] || { echo 'The pull request was closed or has newer commits.'; exit 0; }
          gh run download "$RUN" --name comment --dir output || { echo 'The check produced no output.'; exit 0; }
          mark='<!-- what the mesh resolves to -->'
          {
            printf '%s\n' "$mark"
            printf 'Check of %s, as reported by the workflow of this pull request:\n\n' "$COMMIT"
            head -c 60000 output/comment.md
          } > comment.md
          # Find our comment by its marker, because other workflows comment as the same user.
          ours=$(gh api --paginate "repos/$GH_REPO/issues/$number/comments" \
            --jq "map(select(.user.type == \"Bot\" and (.body | startswith(\"$mark\")))) | .[0].id // empty" | head -n 1)
          if [ -n "$ours" ]; then
            gh api --method PATCH "repos/$GH_REPO/issues/comments/$ours" -F body=@comment.md --silent
          else
            gh api --method POST "repos/$GH_REPO/issues/$number/comments" -F body=@comment.md --silent
          fi
