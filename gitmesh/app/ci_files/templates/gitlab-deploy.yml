# The controller. It needs a daily pipeline schedule on main, and two protected variables of type File that are scoped
# to the environment `deploy`. See `gitmesh help ci`.
deploy:
  extends: .gitmesh
  stage: deploy
  needs: [] # renew the deployment even if main fails the check
  rules:
    - if: $CI_COMMIT_BRANCH == "main"
      exists: [trust/1.root.json]
  environment: deploy
  resource_group: deploy
  script:
    - ': "${GITMESH_DEPLOY_KEY:?set this protected File variable to the controller key}"'
    - ': "${GITMESH_CREDENTIALS:?set this protected File variable to https://USER:TOKEN@HOST}"'
    - chmod 600 "$GITMESH_DEPLOY_KEY" "$GITMESH_CREDENTIALS"
    - !reference [.gitmesh, script]
    - >-
      gitmesh deploy ${GITMESH_RESTORED:+--restored} --wait "${GITMESH_WAIT:-20}" --key "$GITMESH_DEPLOY_KEY"
      --origin "${GITMESH_ORIGIN:-$CI_PROJECT_URL.git}" --credentials "$GITMESH_CREDENTIALS" --cache "$venv/controller.git"
