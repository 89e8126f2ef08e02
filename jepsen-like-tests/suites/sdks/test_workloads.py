"""Pods that have only the token of their service account, from a real API server."""

import contextlib

import pytest
from rig.cluster import Cluster
from rig.kubernetes import ISSUER, ApiServer, project
from rig.processes import until
from rig.relay import relay


def test_pods_survive_a_rotation_and_an_outage_of_the_issuer(
    all_client_types, tmp_path
):
    with contextlib.ExitStack() as stack:
        api = ApiServer(stack, tmp_path / "kubernetes")
        pod_token = tmp_path / "pod"

        def project_tokens():
            project(tmp_path / "own", api.token("pennon"))
            project(pod_token, api.token("shop", "pennon"))

        for account in ["pennon", "shop", "stranger"]:
            api.create_account(account)
        project_tokens()
        (tmp_path / "workloads.toml").write_text(f"""
            [[workload]]
            issuer = "{ISSUER}"
            jwks-url = "{api.url}/openid/v1/jwks"
            ca-file = "{api.ca_file}"
            bearer-file = "own"
            audience = "pennon"
            claims = {{ sub = "system:serviceaccount:default:shop" }}
            token = "shopproduction"
        """)
        options = "--workloads-file workloads.toml"
        cluster = stack.enter_context(Cluster(tmp_path, 1, options, admin="a" * 32))
        cluster.cli("token create --kind admin")
        cluster.cli(
            "token create --kind server -e production --id shopproduction --no-secret"
        )
        for key in ["first", "second"]:
            cluster.flag(key)
        near, address = relay(cluster, "near", cluster.token("relay"), options)
        stack.enter_context(near)

        clients = []
        for client_type in all_client_types.values():
            for urls in [cluster.urls, [f"http://{address}"]]:
                clients.append(
                    client_type(
                        urls, environment="production", token_file=str(pod_token)
                    )
                )
                stack.callback(clients[-1].close)
        assert len(clients) == 10
        for account, audience, check in [
            ("stranger", "pennon", "claims"),
            ("shop", "vault", "audience"),
        ]:
            with pytest.raises(ConnectionError, match=f"its {check}"):
                all_client_types["python"](
                    cluster.urls,
                    environment="production",
                    token=api.token(account, audience),
                )

        def restart_and_disable(flag):
            """Every client has to authenticate again to get it."""
            assert all(one.is_enabled(flag, "u", {}) for one in clients)
            near.kill()
            cluster.kill("n1")
            cluster.start("n1")
            near.start()
            cluster.wait_until_ready()
            cluster.cli(f"flag disable {flag} -e production")
            until(
                lambda: [one.is_enabled(flag, "u", {}) for one in clients], [False] * 10
            )

        # The clients' JWT becomes invalid with its key, so they must read the new one.
        old = pod_token.read_text()
        api.server.kill()
        api.replace_key()
        api.server.start()
        api.wait()
        project_tokens()
        restart_and_disable("first")
        until(
            lambda: (
                cluster.run(
                    "eval second -e production --subject u --token",
                    old,
                    codes=range(256),
                ).returncode
            ),
            6,
        )

        api.server.kill()
        restart_and_disable("second")
        report = cluster.cli(
            f"doctor --url {cluster.urls[0]},http://{address}", codes=range(256)
        )
        for name in ["n1", "near"]:
            assert f"{name}: the keys of workload 1 cannot be refreshed" in report
        for log in tmp_path.glob("*.log"):
            assert "eyJ" not in log.read_text()


def test_new_members_relays_and_recoveries_serve_pods_while_the_issuer_is_down(
    tmp_path,
):
    with contextlib.ExitStack() as stack:
        api = ApiServer(stack, tmp_path / "kubernetes")
        for account in ["pennon", "shop"]:
            api.create_account(account)
        project(tmp_path / "own", api.token("pennon"))
        jwt = api.token("shop", "pennon")
        entry = f"""
            [[workload]]
            issuer = "{ISSUER}"
            jwks-url = "{api.url}/openid/v1/jwks"
            ca-file = "{api.ca_file}"
            bearer-file = "own"
            audience = "pennon"
            claims = {{ "kubernetes.io" = {{ namespace = "default" }} }}
            token = "shopproduction"
        """
        (tmp_path / "workloads.toml").write_text(entry)
        options = "--workloads-file workloads.toml"
        cluster = Cluster(tmp_path, 1, options, admin="a" * 32, spares=["n2"])
        stack.enter_context(cluster)
        cluster.cli("token create --kind admin")
        cluster.cli(
            "token create --kind server -e production --id shopproduction --no-secret"
        )
        cluster.flag("pay")
        relay_token = cluster.token("relay")
        until(lambda: len(cluster.call("issuer-key-sets")["items"]), 1)
        cluster.cli("backup flags.backup")
        api.server.kill()

        def exit_code(url):
            line = (
                f"eval pay -e production --subject u --timeout 3s --url {url} --token"
            )
            return cluster.run(line, jwt, codes=range(256)).returncode

        cluster.start("n2", options="--learner")
        until(lambda: exit_code(cluster.url["n2"]), 0)
        near, address = relay(cluster, "near", relay_token, options)
        stack.enter_context(near)
        until(lambda: exit_code(f"http://{address}"), 0)

        # Another Kubernetes cluster has the same issuer and URL, but its own CA.
        cluster.cli("tls create --dir other 127.0.0.1")
        (tmp_path / "other.toml").write_text(
            entry.replace(str(api.ca_file), "other/ca.pem")
        )
        far, address = relay(cluster, "far", relay_token, "--workloads-file other.toml")
        stack.enter_context(far)
        assert exit_code(f"http://{address}") == 5

        cluster.kill("n1", "n2")
        cluster.wipe("n1")
        recovered = cluster.run("recover --backup flags.backup --data n1 --name n1")
        assert f"the stored keys of {ISSUER} are" in recovered.stderr
        cluster.start("n1")
        until(lambda: exit_code(cluster.url["n1"]), 0)

        # The issuer returns without that key.
        api.replace_key()
        api.server.start()
        api.wait()
        project(tmp_path / "own", api.token("pennon"))
        until(lambda: exit_code(cluster.url["n1"]), 6)
