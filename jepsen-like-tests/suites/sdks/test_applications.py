"""What every client does in a long-running or busy application."""

import contextlib

import pytest
from rig.cluster import Cluster
from rig.documents import OFF, ON, when
from rig.processes import Server, free_addresses, until


def test_a_batch_job_delivers_all_its_exposures(cluster, connect):
    cluster.flag("mailing", track=True)
    client = connect(cluster.urls)
    client.evaluate_many("mailing", 100_000)
    until(client.flush, 0)  # On a busy machine, one flush can time out.
    exported = cluster.cli("events export -e production").splitlines()
    assert len(exported) == 100_000


def test_a_bound_too_short_for_the_heartbeat_is_logged(cluster, connect, capfd, caplog):
    connect(cluster.urls, staleness_max=2)
    until(lambda: "is below 4 s" in capfd.readouterr().err + caplog.text)


def test_a_rotated_token_is_read_from_its_file(cluster, connect, tmp_path):
    cluster.flag("a", track=True)
    file = tmp_path / "client-token"
    old = cluster.token("server")
    file.write_text(old + "\n")
    client = connect(cluster.urls, token_file=str(file))

    # As a Windows editor saves it.
    file.write_text(f"\ufeff{cluster.token('server')}\r\n")
    cluster.cli("token revoke --ack applied", old)
    client.wait_for(cluster.flag("b"))
    assert client.is_enabled("a", "ada")
    client.flush()
    assert [event["subject_key"] for event in cluster.events()] == ["ada"]
    assert cluster.disable("a") == (1, 1)


@contextlib.contextmanager
def buffering_proxy(folder, node):
    """nginx, which holds a response until its buffer is full."""
    [address] = free_addresses(1)
    kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    (folder / "nginx.conf").write_text(f"""
        daemon off; master_process off; pid nginx.pid; events {{}}
        http {{
            access_log off; {"".join(f"{kind}_temp_path .;" for kind in kinds)}
            server {{
                listen {address};
                location / {{
                    proxy_pass {node};
                    proxy_ignore_headers X-Accel-Buffering;
                    proxy_buffer_size 64k; proxy_buffers 4 64k; postpone_output 64k;
                }}
            }}
        }}""")
    command = ["nginx", "-p", folder, "-c", "nginx.conf", "-e", "stderr"]
    with Server(folder / "nginx.log", *command) as nginx:
        nginx.wait_for(address)
        yield f"http://{address}"


def test_kill_switches_pass_a_buffering_proxy(cluster, connect, tmp_path):
    cluster.flag("a")
    with buffering_proxy(tmp_path, cluster.urls[0]) as url:
        client = connect([url], connect_timeout=60)
        for policy in (OFF, ON, OFF):
            client.wait_for(cluster.flag("a", policy))
            assert client.is_enabled("a", "u") == policy["enabled"]
        until(lambda: client.status()["polling"])
        client.close()


def test_all_flags_of_a_subject(cluster, connect):
    cluster.flag("german", when("country", "in", "DE"), track=True)
    cluster.flag("french", when("country", "in", "FR"))
    cluster.flag("killed", OFF)
    cluster.flag("archived", archived=True)
    client = connect(cluster.urls)
    found = client.all_flags("ada", {"country": "DE"})
    assert {flag: (one["value"], one["reason"]) for flag, one in found.items()} == {
        "german": (True, "RULE_MATCH"),
        "french": (False, "DEFAULT"),
        "killed": (False, "DISABLED"),
    }
    client.flush()
    assert cluster.events() == []


def test_edits_of_a_large_segment_arrive(cluster, connect, tmp_path):
    def members(*keys):
        file = tmp_path / "keys.txt"
        file.write_text("\n".join(keys))
        return file

    keys = members(*(f"user-{n}" for n in range(5000)))
    cluster.cli("segment add beta -e production --ack applied --from-file", keys)
    in_beta = {"op": "in_segment", "values": ["beta"]}
    rule = {"when": [in_beta], "serve": {"variant": "on"}}
    cluster.flag("f", ON | {"rules": [rule], "default": {"variant": "off"}})
    client = connect(cluster.urls)
    assert client.is_enabled("f", "user-7")

    cluster.cli("segment add beta -e production --ack delivered", "zoë")
    cluster.cli("segment remove beta -e production --ack delivered", "user-7")
    served = [client.is_enabled("f", key) for key in ("zoë", "user-7", "user-8")]
    assert served == [True, False, True]


@pytest.mark.core
def test_a_delivered_kill_switch_counts_every_language(tmp_path, client_types):
    with Cluster(tmp_path, size=3) as cluster, contextlib.ExitStack() as stack:
        cluster.flag("a", when("email", "matches", r"^\w+@example\.com$"))
        clients = []
        for client_type in client_types.values():
            clients.append(client_type(cluster.urls, environment="production"))
            stack.callback(clients[-1].close)

        def served():
            attributes = {"email": "zoë@example.com"}
            return [client.is_enabled("a", "u", attributes) for client in clients]

        assert served() == [True] * 4
        assert cluster.disable("a") == (4, 4)
        assert served() == [False] * 4
