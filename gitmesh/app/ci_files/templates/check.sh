# Usage: sh check.sh LOG_FORMAT COMMENT_FORMAT [BASE]
# Checks HEAD, and writes the refusals or the plan from BASE to comment.md.
# shellcheck shell=sh disable=SC2086 # $command is several words
for command in 'check --revision HEAD' 'catalogue lint'; do
  gitmesh $command --format "$1" && continue
  status=$?
  gitmesh $command --format "$2" > comment.md
  [ -s comment.md ] || echo "gitmesh $command failed. See the job's log." > comment.md
  exit "$status"
done
[ -n "$3" ] || exit 0
# If BASE itself is invalid, compare with the last deployment instead.
gitmesh plan "$3" HEAD --format "$2" > comment.md ||
  gitmesh plan --head HEAD --format "$2" > comment.md ||
  echo 'The check passed, but there is no valid commit to compare with.' > comment.md
cat comment.md
