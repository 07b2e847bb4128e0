# `gitmesh forge setup` requires this pipeline to succeed before a merge. The check uses no stored secret.
# Job tokens cannot comment, so the controller posts comment.md (see `gitmesh forge token --help`).
include:
  - local: .gitlab/deploy.yml
    rules:
      - exists: [.gitlab/deploy.yml]

.gitmesh:
  image: __IMAGE__
  script:
    - venv=$(mktemp -d)
    - python3 -m venv "$venv"
    - export PATH="$venv/bin:$PATH"
    - pip --disable-pip-version-check install --quiet -r .gitlab/requirements.txt

check:
  extends: .gitmesh
  rules:
    - if: $CI_PIPELINE_SOURCE == "merge_request_event"
    - if: $CI_COMMIT_BRANCH == "main"
  timeout: 10 minutes
  variables:
    GIT_DEPTH: '0'
  script:
    # The deploy branch records existing ports and data locations.
    - git fetch --quiet origin '+refs/heads/*:refs/remotes/origin/*'
    - base=${CI_MERGE_REQUEST_TARGET_BRANCH_NAME:+refs/remotes/origin/$CI_MERGE_REQUEST_TARGET_BRANCH_NAME}
    # Merge here, because merged results pipelines need a paid plan.
    - |
      if [ -n "$base" ]; then
        git checkout --quiet --detach "$base"
        git -c user.name=CI -c user.email=ci@gitmesh.invalid merge --no-ff --no-edit "$CI_COMMIT_SHA"
      fi
    - !reference [.gitmesh, script]
    - sh .gitlab/check.sh text text "$base"
  artifacts:
    when: always
    paths: [comment.md]
    expire_in: 1 week
