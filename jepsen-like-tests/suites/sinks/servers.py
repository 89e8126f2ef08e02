"""Real servers on loopback, with TLS and passwords. Their files are in the current directory."""

import contextlib
import http.server
import ssl
import threading
import urllib.parse
import urllib.request
from collections.abc import Iterator
from pathlib import Path

from chdb import session
from rig.processes import Server

PASSWORD = "s3cret-of-the-sinks"
# What the current engine was sent.
STATEMENTS: list[str] = []


def sql(url: str, text: str) -> str:
    login = {"X-ClickHouse-User": "pennon", "X-ClickHouse-Key": PASSWORD}
    query = urllib.request.Request(url, text.encode(), login)
    context = ssl.create_default_context(cafile="pennon-tls/ca.pem")
    with urllib.request.urlopen(query, context=context) as response:
        return str(response.read().decode())


def clickhouse(port: int, profile: str = "") -> Server:
    """`profile` has the settings of the user `pennon`, as XML."""
    Path("clickhouse.xml").write_text(f"""<yandex>
        <logger><level>warning</level><console>1</console></logger>
        <listen_host>127.0.0.1</listen_host><https_port>{port}</https_port>
        <path>{Path.cwd()}/clickhouse/</path><mark_cache_size>10000000</mark_cache_size>
        <openSSL><server>
            <certificateFile>pennon-tls/node.pem</certificateFile><privateKeyFile>pennon-tls/node.key</privateKeyFile>
            <verificationMode>none</verificationMode>
        </server></openSSL>
        <profiles><default>{profile}</default><no_ddl><allow_ddl>0</allow_ddl></no_ddl></profiles><quotas><default/></quotas>
        <users><pennon>
            <password>{PASSWORD}</password><networks><ip>127.0.0.1</ip></networks>
            <profile>default</profile><quota>default</quota>
        </pennon><limited>
            <password>{PASSWORD}</password><networks><ip>127.0.0.1</ip></networks>
            <profile>no_ddl</profile><quota>default</quota>
        </limited></users></yandex>""")
    config = f"--config-file={Path.cwd()}/clickhouse.xml"
    return Server(Path.cwd() / "clickhouse.log", "clickhouse-server", config)


@contextlib.contextmanager
def chdb(port: int) -> Iterator[None]:
    """A current ClickHouse engine, which has no HTTP interface of its own.

    It cannot create a Replicated database, so it only calls the database `replicated` one.
    """
    databases = "(SELECT name, if(name = 'replicated', 'Replicated', engine) AS engine FROM system.databases)"
    engine = session.Session("chdb")

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            sql = self.rfile.read(int(self.headers["Content-Length"])).decode()
            STATEMENTS.append(sql[:100])
            sql = sql.replace("system.databases", databases)
            try:
                engine.query("SET deduplicate_insert = 'enable'")
                for name, value in urllib.parse.parse_qsl(self.path.removeprefix("/?")):
                    if name not in ("query_id", "wait_end_of_query"):
                        engine.query(f"SET {name} = '{value}'")
                status, body = 200, engine.query(sql, "TabSeparated").bytes()
            except RuntimeError as error:
                status, body = 500, str(error).encode()
            self.send_response_only(status)
            self.end_headers()
            self.wfile.write(body)

    with http.server.HTTPServer(("127.0.0.1", port), Handler) as server, engine:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield
        server.shutdown()
