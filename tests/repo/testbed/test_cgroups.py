"""The testbed's groups in a folder that imitates the tree of cgroups v2."""

from tests.kube.testbed import cgroups


def test_each_parent_delegates_its_controllers_and_the_group_of_processes_does_not(
    tmp_path, monkeypatch
):
    groups = [tmp_path / name for name in ("", "cluster", "cluster/node1", "cluster/node1/system")]
    for group in groups:
        group.mkdir(exist_ok=True)
        (group / "cgroup.controllers").write_text("cpu memory rdma\n")
        (group / "cgroup.subtree_control").write_text("")
    monkeypatch.setattr(cgroups, "_ROOT", tmp_path)
    monkeypatch.setattr(cgroups, "mounted", lambda: [tmp_path])
    cgroups.make("cluster/node1/system")
    delegated = [(group / "cgroup.subtree_control").read_text() for group in groups]
    assert delegated == ["+cpu +memory"] * 3 + [""]
