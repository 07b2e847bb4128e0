"""Run every git command that the source suggests, in each state in which it can be printed.

A new command fails `test_every_suggested_command_is_listed` until it has a row here. If it can push or move
history, decide in which states it is safe, and test in `test_git_advice.py` that no other state prints it.
"""

import shutil
import subprocess
from dataclasses import dataclass

import pytest

from gitmesh.app.ci.ledger import MergedChange
from gitmesh.app.forge_setup.mesh_files import cancel_hint
from gitmesh.repo.yaml.git_artifacts import artifact_refusal
from tests.app.publish import git_states as states
from tests.app.publish.git_commands import suggested_commands
from tests.app.publish.git_states import assert_nothing_is_undone, shell
from tests.app.publish.team import Team
from tests.cli.small_mesh import FILES
from tests.real import require
from tests.world import git

SUBFOLDER, RENAMED, REWOUND = states.subfolder, states.renamed_and_cloned, states.rewound
SHALLOW, DETACHED = states.shallow, states.detached
EVERY_STATE = (states.ordinary, SUBFOLDER, RENAMED, REWOUND, SHALLOW, DETACHED)
WITH_MAIN = (states.ordinary, SUBFOLDER, REWOUND, SHALLOW, DETACHED)
AFTER_GUARDS = (states.ordinary, SHALLOW)
"""The publisher has refused an unsupported layout, a discarded history and a detached HEAD."""

COMMIT = "echo Mine > mine.txt; git add mine.txt; git commit -qm Mine"
EDIT = "echo '# mine' >> mesh.yaml"
STAGE = f"{EDIT}; git add -u"
NEW_REPOSITORY = 'cd "$SPARE"; git init -q'
EMPTY_ORIGIN = f'{NEW_REPOSITORY}; {COMMIT}; git init -q --bare o.git; git remote add origin "$PWD/o.git"'
CONFLICT = (
    "git switch -qc theirs; echo a > mesh.yaml; git commit -qam a; git switch -qc ours HEAD~; "
    "echo b > mesh.yaml; git commit -qam b; ! git rebase -q theirs"
)


@dataclass(frozen=True)
class Advice:
    """How to run a command: `values` replace each `{}` or word in capitals, after the script `before`."""

    values: str = ""
    before: str = "true"
    states: tuple = EVERY_STATE
    files: str = ""
    """The files that may suggest a command which is unsafe in the other states."""
    suffix: str = ""

    def command(self, template):
        for word in ("URL", "FOLDER", "FILE", "BRANCH", "COMMIT", '$moved"'):
            template = template.replace(word, "{}")
        return template.format(*(each.replace("+", " ") for each in self.values.split())) + self.suffix


READS = {
    "git --git-dir={} diff {}": Advice('"$BARE" HEAD~+HEAD'),
    "git --git-dir={} fsck --full": Advice('"$BARE"'),
    "git --git-dir={} log {}": Advice('"$BARE" HEAD~..HEAD'),
    "git -C {} branch --all": Advice("."),
    "git -C {} fast-export --all": Advice("."),
    "git -C {} fsck --full": Advice("."),
    "git -C {} fsck": Advice("."),
    "git diff --staged": Advice(),
    "git diff HEAD": Advice(),
    "git diff": Advice(),
    "git diff {} {} -- ':/' ':/!handed'": Advice("HEAD HEAD"),
    "git fsck": Advice(),
    "git log -- nodes/{}.yaml": Advice("athens"),
    "git log -- trust/{}.root.json": Advice("1"),
    "git log --diff-filter=D -- '*modules/{}/*'": Advice("gitea"),
    "git log --patch HEAD..origin/main": Advice(states=WITH_MAIN),
    "git log -p .sops.yaml": Advice(),
    "git log -p nodes/{}.yaml": Advice("athens"),
    "git log": Advice(),
    "git ls-remote origin": Advice(),
    "git ls-remote {}": Advice('"$BARE"'),
    "git stash list": Advice(),
    "git status": Advice(),
}
EDITS = {
    "git -C {} commit": Advice(".", f"{NEW_REPOSITORY}; touch a; git add a", suffix=" -m First"),
    "git -C {} fast-import": Advice(".", NEW_REPOSITORY),
    "git -C {} fetch --unshallow": Advice(".", states=(SHALLOW,)),
    "git -C {} fetch origin": Advice("."),
    "git -C {} fetch": Advice("."),
    "git -C {} switch {}": Advice(". proposal", "git branch proposal"),
    "git add --renormalize .": Advice(),
    "git add --renormalize FILE": Advice("mesh.yaml"),
    "git add --renormalize {}": Advice("mesh.yaml"),
    "git add -A": Advice(before=EDIT),
    "git add -f {}": Advice("a", "echo a > .gitignore; touch a"),
    "git add -u": Advice(before=EDIT),
    "git add {}": Advice("mesh.yaml", EDIT),
    "git branch -m BRANCH main": Advice("master", 'cd "$BARE"', (RENAMED,)),
    "git check-ignore --verbose {}": Advice("a", "echo a > .gitignore"),
    'git checkout "$(git rev-list -1 HEAD -- {})^" -- {}': Advice(
        "mesh.yaml mesh.yaml", "git rm -q mesh.yaml; git commit -qm Remove"
    ),
    "git checkout -- {}": Advice("mesh.yaml", EDIT),
    "git checkout --ours --": Advice(before=CONFLICT, suffix=" mesh.yaml"),
    "git checkout --theirs --": Advice(before=CONFLICT, suffix=" mesh.yaml"),
    "git checkout FETCH_HEAD -- {}": Advice("mesh.yaml", "git fetch -q origin deploy", WITH_MAIN),
    "git checkout origin/main -- assignments/athens": Advice(states=WITH_MAIN),
    "git clone URL": Advice('"$BARE"', 'cd "$SPARE"'),
    "git clone {}": Advice('"$BARE"', 'cd "$SPARE"'),
    "git commit --allow-empty -m 'This is what runs'": Advice(),
    "git commit --allow-empty -m '{}{}'": Advice("First: 1234"),
    "git commit -m 'Create the mesh'": Advice(before=STAGE),
    "git commit -m 'Update the mesh'": Advice(before=STAGE),
    "git commit -m 'a new mesh'": Advice(before=STAGE),
    "git commit -m '{}'": Advice("Demo", STAGE),
    "git config --file {} --add safe.directory {}": Advice('"$SPARE/config" "$PWD"'),
    "git config --global --add safe.directory {}": Advice(
        '"$PWD"', 'export GIT_CONFIG_GLOBAL="$SPARE/config"'
    ),
    "git config gitmesh.check off": Advice(),
    "git config gitmesh.program /path/to/gitmesh": Advice(),
    "git config gitmesh.program FILE": Advice("gitmesh"),
    "git config gitmesh.rewrite on": Advice(),
    "git fetch --unshallow": Advice(states=(SHALLOW,)),
    "git fetch origin {}": Advice("deploy"),
    "git fetch origin {}:refs/remotes/origin/{}": Advice("deploy deploy"),
    "git fetch origin": Advice(),
    "git fetch": Advice(),
    "git init --bare --object-format=sha1 FOLDER": Advice('"$SPARE"'),
    "git init --bare --object-format=sha1 {}": Advice('"$SPARE"'),
    "git init --object-format=sha1 -b main": Advice(before='cd "$SPARE"'),
    "git init --object-format=sha1 {}": Advice('"$SPARE"'),
    "git init {}": Advice('"$SPARE"'),
    "git mv assignments/atens assignments/athens": Advice(
        before="git mv assignments/athens assignments/atens"
    ),
    "git mv assignments/athens/gitae.yaml assignments/athens/gitea.yaml": Advice(
        before="git mv assignments/athens/gitea.yaml assignments/athens/gitae.yaml"
    ),
    "git mv modules/{} modules/{}": Advice("gitea forge"),
    "git mv nodes/corinth.yml nodes/corinth.yaml": Advice(
        before="git mv nodes/athens.yaml nodes/corinth.yml"
    ),
    "git mv {} {}": Advice("nodes/athens.yaml nodes/corinth.yaml"),
    "git mv {}": Advice("nodes/athens.yaml+nodes/corinth.yaml"),
    "git rebase --continue": Advice(before=f"{CONFLICT}; git add -u"),
    "git remote add origin URL": Advice('"$BARE"', "git remote remove origin"),
    "git remote add origin {}": Advice('"$BARE"', "git remote remove origin"),
    "git remote set-branches origin '*'": Advice(),
    'git remote set-url origin $moved"': Advice('"$BARE"'),
    "git remote set-url origin {}": Advice('"$BARE"'),
    "git restore --source=origin/main --staged --worktree trust": Advice(states=WITH_MAIN),
    "git restore --source=origin/main --staged --worktree": Advice(states=WITH_MAIN, suffix=" trust"),
    "git restore --source={} -- trust": Advice("HEAD"),
    "git restore --source={} -- {}": Advice("HEAD mesh.yaml", "rm mesh.yaml"),
    "git restore --source={}~ {}": Advice(
        "HEAD :/$(git+rev-parse+--show-prefix)mesh.yaml", "git rm -q mesh.yaml; git commit -qm Remove"
    ),
    "git rm --cached --ignore-unmatch {}": Advice(".vscode/settings.json"),
    "git rm .sops.yaml": Advice(),
    "git rm nodes/athens.yaml": Advice(),
    "git rm nodes/{}.yaml": Advice("athens"),
    "git rm {}": Advice("nodes/athens.yaml"),
    "git sparse-checkout disable": Advice(),
    "git stash push --include-untracked -- {}": Advice("mesh.yaml", EDIT),
    "git stash": Advice(before=EDIT),
    "git submodule update --init --recursive": Advice(),
    "git submodule update --recursive": Advice(),
    "git switch -c BRANCH": Advice("topic"),
    "git switch {}": Advice("topic", "git branch topic"),
    "git update-index --no-skip-worktree": Advice(suffix=" mesh.yaml"),
}
ADVISER = "app/workspace/git_advice.py"
MOVES_HISTORY = {
    # Only `deploy --restored` prints this, by which the operator states that origin lost commits by accident.
    "git --git-dir={} push {} {}:refs/heads/main": Advice(
        '.git "$BARE" HEAD', COMMIT, AFTER_GUARDS, "deploy/restore.py"
    ),
    "git branch -f main origin/main": Advice(
        "", f"{COMMIT}; git switch -qc topic", AFTER_GUARDS, "app/workspace/mesh_forge.py"
    ),
    "git merge {}": Advice(
        "topic", f"git switch -qc topic; {COMMIT}; git switch -q main", WITH_MAIN, "app/status/local_edits.py"
    ),
    "git pull --rebase --autostash": Advice(
        "", f"{COMMIT}; {EDIT}", (*AFTER_GUARDS, SUBFOLDER, RENAMED, REWOUND), ADVISER, " && git push"
    ),
    "git push --force-with-lease --force-if-includes origin {}": Advice(
        "main", f"{COMMIT}; git push -q; git commit -q --amend -m Other", AFTER_GUARDS, ADVISER
    ),
    "git push -u origin HEAD": Advice("", "git switch -qc topic", AFTER_GUARDS, "app/publish/base.py"),
    "git push -u origin main": Advice(
        "", EMPTY_ORIGIN, files="app/workspace/operator_clone.py cli/commands/init.py"
    ),
    "git push -u origin {}": Advice("topic", "git switch -qc topic", AFTER_GUARDS, "app/add/run.py"),
    "git push origin --delete {}": Advice(
        "topic", "git push -q origin HEAD:refs/heads/topic", AFTER_GUARDS, "app/add/run.py"
    ),
    "git push origin main": Advice(
        "",
        COMMIT,
        AFTER_GUARDS,
        "app/forge_setup/mesh_files.py deploy/remote_state.py deploy/replay.py deploy/restore.py",
    ),
    "git push": Advice(
        "", COMMIT, AFTER_GUARDS, "app/publish/base.py app/workspace/deploy_hints.py cli/demo_story.py"
    ),
    "git rebase --autostash --fork-point origin/main": Advice(
        "", f"{COMMIT}; git fetch -q", WITH_MAIN, ADVISER, " && git push origin HEAD:main"
    ),
    "git rebase --autostash --onto origin/main {}": Advice(
        "HEAD~", f"{COMMIT}; git fetch -q", (REWOUND,), ADVISER, " && git push"
    ),
    "git rebase --autostash origin/main": Advice("", f"{COMMIT}; {EDIT}", (*AFTER_GUARDS, DETACHED), ADVISER),
    "git rebase --autostash origin/{}": Advice("main", f"{COMMIT}; {EDIT}", AFTER_GUARDS, ADVISER),
    "git reset --keep origin/main": Advice("", COMMIT, AFTER_GUARDS, "app/publish/base.py"),
    "git revert --no-edit {}~..{}": Advice("HEAD HEAD", COMMIT, files="app/forge_setup/mesh_files.py"),
    "git revert COMMIT": Advice("HEAD", COMMIT, files="hooks/pre-receive"),
    "git revert {}{}..{}": Advice("+ HEAD~ HEAD", COMMIT, files="app/ci/ledger.py"),
    "git switch main": Advice(states=WITH_MAIN, files=ADVISER),
}
NOT_RUN = {
    # Names in a sentence, or patterns.
    *("git add", "git checkout --ours", "git commit", "git commit -a", "git merge conflict", "git mv"),
    *("git rebase", "git remote", "git remote: an SSH URL", "git revert", "git rm", "git rm|rm|git checkout"),
    # A query of gitmesh's own.
    "git -C {} status --porcelain=v2 --branch -- {}",
}
LFS = ("git lfs pull", "git add .gitattributes")
"""Run by `test_a_file_leaves_git_lfs_with_its_content`."""


def test_every_suggested_command_is_listed():
    found = suggested_commands()
    assert found.keys() == {*READS, *EDITS, *MOVES_HISTORY, *LFS, *NOT_RUN}
    assert {each: found[each] for each in MOVES_HISTORY} == {
        each: set(advice.files.split()) for each, advice in MOVES_HISTORY.items()
    }


@pytest.mark.integration
@pytest.mark.parametrize("state", EVERY_STATE, ids=lambda each: each.__name__)
@pytest.mark.system(except_for=["ordinary", "rewound"])
def test_each_command_works_and_undoes_nothing(state, tmp_path, monkeypatch):
    team = Team.create(tmp_path / "team", {**FILES, ".sops.yaml": "", "trust/1.root.json": ""})
    team.commit({"README.md": "The second commit\n"})
    git(team.mesh, "push", "-q")
    folder = state(team)
    git(team.bare, "branch", "deploy", "HEAD")
    (team.folder / "spare").mkdir()
    monkeypatch.setenv("BARE", str(team.bare))
    monkeypatch.setenv("SPARE", str(team.folder / "spare"))
    saved = team.folder.rename(tmp_path / "saved")

    for template, advice in {**READS, **EDITS, **MOVES_HISTORY}.items():
        if not team.folder.exists():
            subprocess.run(["cp", "-a", saved, team.folder], check=True)
        if state in advice.states:
            shell(folder, f"{advice.before}\n{advice.command(template)}")
            if template in MOVES_HISTORY:
                assert_nothing_is_undone(team, state)
            if template not in READS:
                shutil.rmtree(team.folder)


@pytest.mark.integration
def test_cancelling_a_move_never_empties_a_shallow_clone(tmp_path):
    team = Team.create(tmp_path)
    team.commit({"README.md": "The second commit\n"})
    git(team.mesh, "push", "-q")
    states.shallow(team)
    shell(team.mesh, f"! ( {cancel_hint(team.clone).rpartition(': ')[2]} )")
    assert (team.mesh / "mesh.yaml").exists()


@pytest.mark.integration
@pytest.mark.parametrize("is_merge", [False, True])
def test_a_comments_revert_never_empties_a_shallow_clone(tmp_path, is_merge):
    team = Team.create(tmp_path)
    shell(team.mesh, f"git switch -qc topic; {COMMIT}; git switch -q main")
    shell(team.mesh, f"git merge -q {'--no-ff' * is_merge} topic; git push -q")
    base, commit = git(team.mesh, "rev-parse", "HEAD~", "HEAD").split()
    revert = MergedChange(base=base, commit=commit, since=0, is_merge_commit=is_merge).revert_command
    shell(states.shallow(team), f"! {revert}; git fetch -q --unshallow; {revert}")
    assert not git(team.mesh, "diff", base, "HEAD")


@pytest.mark.parametrize("pattern", ["modules/our logo.png", "*.png"])
@pytest.mark.parametrize("is_downloaded", [True, False])
@pytest.mark.system
def test_a_file_leaves_git_lfs_with_its_content(tmp_path, pattern, is_downloaded):
    require(shutil.which("git-lfs"), "git-lfs is not installed")
    team, path = Team.create(tmp_path), "modules/our logo.png"
    shell(team.mesh, f"git remote set-url origin file://{team.bare}; git lfs install --local")
    shell(team.mesh, f"git lfs track '{pattern}'")
    team.commit({path: "A picture\n"})
    git(team.mesh, "push", "-q")
    if not is_downloaded:
        shell(states.shallow(team), "git lfs install --local")
    (fix,) = artifact_refusal(path, f"{git(team.mesh, 'show', f'HEAD:{path}')}\n".encode()).answers
    shell(team.mesh, f"{fix.command}; git commit -qm Plain")
    assert git(team.mesh, "show", f"HEAD:{path}") == "A picture"
    assert not git(team.mesh, "status", "--porcelain")
