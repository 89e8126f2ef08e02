"""Three nodes with ClickHouse, Kafka and file sinks. Run it with scripts/integration."""

import contextlib
import csv
import json
import os
import random
import ssl
import subprocess
import tempfile
import time
import unittest
import urllib.request
from pathlib import Path

import servers
from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from servers import PASSWORD, PENNON, until

ENVIRONMENTS = ["debian", "chdb"]
# A variant whose name would break unquoted SQL.
ODD = "it's \\ ');--"


def exposure(key, subject, variant, **more):
    return {
        "flag": key,
        "experiment": key,
        "subject_key": subject,
        "variant": variant,
        **more,
    }


class SinkTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        enter = cls.enterClassContext
        enter(contextlib.chdir(enter(tempfile.TemporaryDirectory())))
        https, chdb, sasl, plain, controller, *ports = servers.free_ports(11)
        cls.urls = [f"http://127.0.0.1:{port}" for port in ports[:3]]
        cls.pennon("tls create 127.0.0.1")
        cls.clickhouse = enter(contextlib.closing(servers.clickhouse(https)))
        cls.kafka = enter(contextlib.closing(servers.kafka(sasl, plain, controller)))
        enter(servers.chdb(chdb))
        Path("password").write_text(PASSWORD + "\r\n", "utf-8-sig")
        Path("wrong").write_text(PASSWORD + "!")
        house = {"type": "clickhouse", "url": f"https://127.0.0.1:{https}"}
        broker = {
            "type": "kafka",
            "brokers": [f"127.0.0.1:{sasl}"],
            "topic": "events",
            "tls": True,
        }
        login = {"user": "pennon", "password-file": "password"}
        secure = login | {"ca-file": "pennon-tls/ca.pem"}
        sinks = {
            "house": house | secure | {"environments": ["debian", "outage"]},
            "chdb": house
            | {"url": f"http://127.0.0.1:{chdb}", "environments": ["chdb"]},
            "scram": broker
            | secure
            | {"mechanism": "SCRAM-SHA-512", "environments": ["outage"]},
            "plain": broker | secure | {"topic": "plain", "environments": ["outage"]},
            "files": {"type": "file", "directory": "files", "environments": ["outage"]},
        }
        for sink in [house, broker]:
            sinks[f"untrusted-{sink['type']}"] = (
                sink | login | {"environments": ["refused"]}
            )
            sinks[f"wrong-{sink['type']}"] = (
                sink | secure | {"password-file": "wrong", "environments": ["refused"]}
            )
        Path("sinks.toml").write_text(
            "\n".join(
                f"{name}.{key} = {json.dumps(value)}"
                for name in sinks
                for key, value in sinks[name].items()
            )
        )
        peers, cls.nodes = [f"127.0.0.1:{port}" for port in ports[3:]], []
        for n in range(3):
            options = f"--name n{n} --data n{n} --listen 127.0.0.1:{ports[n]} --peer-listen {peers[n]} --join {','.join(peers)}"
            options += (
                " --sinks-file sinks.toml --log info,rskafka=trace,pennon_node=debug"
            )
            cls.nodes.append(
                enter(
                    contextlib.closing(
                        servers.Server(
                            f"n{n}", ports[n], PENNON, "serve", *options.split()
                        )
                    )
                )
            )
        for server in [cls.clickhouse, cls.kafka, *cls.nodes]:
            until(server.is_listening)
        cls.brokers = {"bootstrap.servers": f"127.0.0.1:{plain}"}
        admin = AdminClient(cls.brokers)
        for made in admin.create_topics(
            [NewTopic("events", 3), NewTopic("plain", 3)]
        ).values():
            made.result(60)
        until(
            lambda: (
                cls.pennon(
                    "metric create buy --kind conversion --window 20m", code=None
                ).returncode
                == 0
            )
        )
        cls.pennon("metric create spend --kind sum --cap 80")
        cls.pennon("metric create visits --kind count")
        for environment in [*ENVIRONMENTS, "outage", "refused", "flooded"]:
            cls.pennon(f"env create {environment}")

    @classmethod
    def pennon(cls, line, *more, code=0, node=None):
        url = ",".join(cls.urls) if node is None else cls.urls[node]
        done = subprocess.run(
            [PENNON, *line.split(), *more],
            env={"PENNON_URL": url, "PENNON_TIMEOUT": "60s"},
            check=False,
            capture_output=True,
            text=True,
        )
        assert code in [None, done.returncode], (line, done.stdout, done.stderr)
        return done

    def json(self, line, **options):
        return json.loads(self.pennon(f"{line} -o json", **options).stdout)

    def metrics(self, node):
        with urllib.request.urlopen(f"{self.urls[node]}/metrics") as response:
            return response.read().decode()

    def leader(self):
        return until(
            lambda: [n for n in range(3) if "\npennon_is_leader 1" in self.metrics(n)]
        )[0]

    def start(self, environment, key, variants, metrics):
        flag = {
            "type": "string",
            "variants": {name: name for name in variants},
            "off_variant": variants[0],
        }
        self.pennon(f"flag put {key} --value", json.dumps(flag))
        self.pennon(
            f"experiment start {key} --flag {key} --env {environment} --control {variants[0]} --metric {metrics}"
        )

    def send(self, environment, prefix, events, **options):
        Path("events.ndjson").write_text(
            "".join(
                json.dumps({"id": f"{prefix}-{n}"} | event) + "\n"
                for n, event in enumerate(events)
            )
        )
        return self.json(
            f"events import --env {environment} -f events.ndjson", **options
        )

    def wait_for_sinks(self, environment, node=None):
        until(
            lambda: (
                not any(
                    sink["lag"]
                    for sink in self.json(
                        f"events status --env {environment}", node=node
                    )["sinks"]
                )
            )
        )

    def results(self, environment, key):
        """The results of both backends, which must agree."""
        self.wait_for_sinks(environment)
        both = [
            self.json(
                f"experiment results {key} --env {environment} --backend {backend}"
            )
            for backend in ["local", "clickhouse"]
        ]
        self.assert_close(
            both[1],
            both[0] | {"backend": "clickhouse", "incomplete": False},
            relative=1e-13,
        )
        return both

    def assert_close(self, found, expected, relative=0):
        if isinstance(expected, dict):
            for key in expected:
                self.assert_close(found[key], expected[key], relative)
        elif isinstance(expected, list):
            for pair in zip(found, expected, strict=True):
                self.assert_close(*pair, relative)
        elif isinstance(expected, float):
            self.assertAlmostEqual(
                found, expected, delta=1e-9 + relative * abs(expected)
            )
        else:
            self.assertEqual(found, expected)

    def random_events(self, key, seed, count):
        dice, events = random.Random(seed), []
        for _ in range(count):
            n, at = (
                dice.randrange(count // 4),
                f"2025-03-0{dice.randint(1, 2)}T10:{dice.randint(10, 59)}:00Z",
            )
            subject = f"{ODD}\t\n\0ü{n}"
            variant = (
                ["a", "b", ODD][n % 3]
                if dice.random() < 0.97
                else dice.choice(["a", "unknown"])
            )
            outcome = {
                "subject_key": subject,
                "metric": dice.choice(["buy", "spend", "visits"]),
                "value": dice.uniform(-9, 99),
                "at": at,
            }
            events.append(
                dice.choice([exposure(key, subject, variant, at=at), outcome])
            )
        return events

    def test_backends_agree_and_a_csv_export_imports_whole(self):
        for environment in ENVIRONMENTS:
            self.start(environment, "random", ["a", "b", ODD], "buy,spend,visits")
        self.send("debian", "random", self.random_events("random", 1, 6000))
        first = self.results("debian", "random")[0]
        self.assertGreater(first["multiple_variants"], 0)
        self.assertTrue(
            all(metric["sum"] > 0 for metric in first["variants"][2]["metrics"])
        )
        self.pennon("events export --env debian -f all.csv")
        self.pennon("events import --env chdb -f all.csv")
        self.assertEqual(self.results("chdb", "random")[0], first)

    def test_sinks_receive_everything_through_an_outage_and_a_failover(self):
        self.start("outage", "outage", ["a", "b", ODD], "buy,spend,visits")
        events, leader = self.random_events("outage", 2, 6000), self.leader()
        events += [
            exposure("outage", "untimed", "a"),
            {"subject_key": "untimed", "metric": "buy"},
        ]
        others = [n for n in range(3) if n != leader]
        self.send("outage", "e", events[:2000], node=leader)
        for node in range(3):
            self.wait_for_sinks("outage", node)
        cursor = self.pennon("events export --env outage", node=leader).stderr.split()[
            -1
        ]

        self.clickhouse.close()
        self.kafka.close()
        Path("files").rename("saved")
        Path("files").touch()
        outage_ends = time.monotonic() + 60
        self.assertEqual(
            self.send("outage", "e", events, node=leader)["accepted"], 4002
        )
        before = self.json("experiment results outage --env outage", node=leader)
        self.nodes[leader].close()
        for node in others:
            self.send("outage", "e", events, node=node)
        resumed = self.pennon(
            f"events export --env outage --after {cursor}", node=others[0]
        ).stdout
        self.assertEqual(resumed.count("\n"), 4002)
        time.sleep(max(0, outage_ends - time.monotonic()))
        self.assertIn(
            'pennon_sink_lag_events{sink="scram",environment="outage"} 4002',
            self.metrics(others[0]),
        )
        self.assertIn("sink house is stalled", self.pennon("doctor", code=None).stdout)

        Path("files").unlink()
        Path("saved").rename("files")
        for server in [self.clickhouse, self.kafka, self.nodes[leader]]:
            server.start()
            until(server.is_listening)
        self.assertEqual(self.results("outage", "outage")[0], before)
        for node in range(3):
            self.assertEqual(
                self.json("experiment results outage --env outage", node=node), before
            )
        ids = {f"e-{n}" for n in range(len(events))}
        filed = [
            json.loads(line)["id"]
            for file in Path("files").iterdir()
            for line in file.read_text().splitlines()
        ]
        self.assertEqual((set(filed), filed.count("e-0")), (ids, 1))
        for topic in ["events", "plain"]:
            self.assertEqual(self.kafka_keys(topic), ids)
        query = urllib.request.Request(
            f"https://127.0.0.1:{self.clickhouse.port}",
            b"SELECT id FROM pennon_events FINAL WHERE environment = 'outage'",
            {"X-ClickHouse-User": "pennon", "X-ClickHouse-Key": PASSWORD},
        )
        with urllib.request.urlopen(
            query, context=ssl.create_default_context(cafile="pennon-tls/ca.pem")
        ) as response:
            self.assertEqual(sorted(response.read().decode().split()), sorted(ids))

    def kafka_keys(self, topic):
        with contextlib.closing(
            Consumer(self.brokers | {"group.id": "test", "enable.auto.commit": False})
        ) as consumer:
            partitions = [TopicPartition(topic, n, 0) for n in range(3)]
            consumer.assign(partitions)
            records = consumer.consume(
                sum(consumer.get_watermark_offsets(one, 60)[1] for one in partitions),
                60,
            )
        self.assertTrue(
            all(json.loads(one.value())["id"] == one.key().decode() for one in records)
        )
        return {one.key().decode() for one in records}

    def test_wrong_credentials_are_reported_and_never_shown(self):
        self.send("refused", "e", [{"subject_key": "s", "metric": "buy"}])

        def errors():
            found = {
                sink["name"]: sink.get("error")
                for sink in self.json(
                    "events status --env refused", node=self.leader()
                )["sinks"]
            }
            return all(found.values()) and found

        for name, error in until(errors).items():
            self.assertRegex(
                error,
                "(?i)certificate"
                if "untrusted" in name
                else "(?i)password|authentication",
            )
        self.pennon("backup all.backup")
        self.pennon("export -f exported")
        for pattern in ["n?.log", "n?/**/*", "all.backup", "exported/**/*"]:
            for file in filter(Path.is_file, Path().glob(pattern)):
                self.assertFalse(PASSWORD.encode() in file.read_bytes(), file)

    def test_eviction_is_reported_by_export_doctor_and_the_log(self):
        self.pennon("retention put flooded --ack applied --value", '{"events": 10000}')
        until(
            lambda: (
                self.json("events status --env flooded", node=0)["max_events"] == 10000
            )
        )
        cursor = self.pennon("events export --env flooded").stderr.split()[-1]
        self.send(
            "flooded", "e", [{"subject_key": "s", "metric": "buy"}] * 10001, node=0
        )
        self.assertIn(
            "gap",
            self.pennon(
                f"events export --env flooded --after {cursor}", code=7, node=0
            ).stderr,
        )
        self.assertIn(
            "flooded: 1250 events were evicted",
            self.pennon("doctor", code=None, node=0).stdout,
        )
        until(lambda: "evicted the oldest events" in self.nodes[0].log.read_text())

    @unittest.skipUnless(
        os.environ.get("REFERENCE_DIR"),
        "scripts/integration was given no folder of reference results",
    )
    def test_reference_results(self):
        folder = Path(os.environ["REFERENCE_DIR"])
        for key in ["cookie_cats", "nsw"]:
            rows = [
                row
                for row in json.loads((folder / "reference.json").read_text())
                if row["data"] == key
            ]
            variants, events = [rows[0]["control"], rows[0]["variant"]], []
            for arm, variant in enumerate(variants):
                events += [
                    exposure(key, f"{variant}-{n}", variant)
                    for n in range(rows[0]["n"][arm])
                ]
                for row in rows:
                    events += [
                        {
                            "subject_key": f"{variant}-{n}",
                            "metric": row["metric"],
                            "value": value,
                        }
                        for n, value in enumerate(values(folder, row, arm))
                    ]
            for row in rows:
                self.pennon(
                    f"metric create {row['metric']} --kind {'conversion' if row['sum'] == row['sum_squares'] else 'sum'}"
                )
            expected = {
                "variants": [{"subjects": n} for n in rows[0]["n"]],
                "srm": {"p": rows[0]["srm_p_if_equal_weights"]},
                "comparisons": [
                    {
                        name: row[name]
                        for name in ["metric", "variant", "relative", "absolute"]
                    }
                    for row in rows
                ],
            }
            for environment in ENVIRONMENTS:
                self.start(
                    environment, key, variants, ",".join(row["metric"] for row in rows)
                )
                self.send(environment, key, events)
                self.assert_close(self.results(environment, key), [expected] * 2)
            print(self.pennon(f"experiment results {key} --env debian").stdout)


def values(folder, row, arm):
    """The real values of an arm if the folder has them, or else values with the published sums."""
    if row["data"] == "nsw":
        people = csv.DictReader((folder / "nsw.csv").read_text().splitlines())
        return [float(one["re78"]) for one in people if one["treat"] == str(arm)]
    total, squares, n = row["sum"][arm], row["sum_squares"][arm], 10_000
    if total == squares:
        return [1] * int(total)
    step = ((squares - total * total / n) / n / (n - 1)) ** 0.5
    return [total / n - step] * (n - 1) + [total / n + (n - 1) * step]
