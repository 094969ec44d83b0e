#!/usr/bin/env python3
"""TLS at the client ports and between nodes: ordinary clients, wrong certificates, the wrong protocol on
either side, handshakes that are slow, half or garbage, certificates replaced while running."""
import json
import os
import random
import re
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import time

from lib import BUILD, ROOT, Error, Redis, case, equal, eventually, finish, free_port, kill, skip
from lib_http import Cluster

sys.path.append("/usr/lib/python3/dist-packages")  # python3-redis, also for another python3
try:
    import redis
    import redis.cluster
except ImportError:
    redis = None

AUTHORITY = "basicConstraints=CA:TRUE"
CERTS = tempfile.mkdtemp(prefix="cw-tls-")
subprocess.run([os.path.join(ROOT, "tests", "certificates"), CERTS], check=True)


def path(name):
    return os.path.join(CERTS, name)


# The files in use, so that a test can replace them.
for suffix in (".crt", ".key"):
    shutil.copy(path("node" + suffix), path("used" + suffix))

OPTIONS = [
    "n=2", "r=2", "w=1", "tls=yes", "tls_cluster=yes", f"tls_cert={path('used.crt')}",
    f"tls_key={path('used.key')}", f"tls_ca={path('ca.crt')}", "secret=between-nodes",
    "handshake_timeout=3s", "repair_interval=1s", "flush_age=300ms", "probe_interval=100ms",
    "suspicion_timeout=500ms", "partitions=16"]
cluster = Cluster(nodes=2, workers=2, options=OPTIONS)
# Without a secret it has no channel binding, so only its certificate decides whether a peer is let in.
unbound = Cluster(nodes=2, workers=1, options=[option for option in OPTIONS if not option.startswith("secret=")])
PORT = cluster.port(1)
PEER_PORT = PORT + 10001


def context(ca="ca", certificate=None):
    made = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    made.load_verify_locations(path(ca + ".crt"))
    if certificate:
        made.load_cert_chain(path(certificate + ".crt"), path(certificate + ".key"))
    return made


def tls_1_2(ciphers="ALL"):
    made = context(certificate="node")
    made.maximum_version = ssl.TLSVersion.TLSv1_2
    made.set_ciphers(ciphers)
    return made


def plain(port=PORT):
    return socket.create_connection(("127.0.0.1", port), timeout=20)


def secure(port=PORT, made=None):
    return (made or context()).wrap_socket(plain(port), server_hostname="127.0.0.1")


class Secure(Redis):
    def __init__(self, port=PORT, made=None):
        self.sock = secure(port, made)
        self.file = self.sock.makefile("rb")


def serves():
    with Secure() as r:
        equal(r("SET", "still", "here"), "OK")
        equal(r("GET", "still"), b"here")


def info():
    try:
        with Secure() as r:
            return r("INFO", "clockwise")
    except OSError:
        return b""


def same_everywhere(probe):
    """The result of probe(port), once all ports agree on it. Each worker reloads in its own time."""
    def agreed():
        results = {probe(port) for port in (PORT, PORT + 1, PORT + 2)}
        return len(results) == 1 and results
    return eventually("the workers agree", agreed).pop()


def refused(action):
    """Is the action ended by the other side, in whatever way?"""
    try:
        action()
    except (ssl.SSLError, ConnectionError) as error:
        return error
    raise AssertionError("it was let in")


def read_to_end(sock):
    got = b""
    try:
        while part := sock.recv(65536):
            got += part
    except ConnectionError:
        pass
    return got


def cli(*words):
    done = subprocess.run(["redis-cli", "--tls", *map(str, words)], capture_output=True, text=True, timeout=60)
    return (done.stdout + done.stderr).strip()


@case
def redis_cli_talks_through_tls_and_follows_the_slot_map():
    equal(cli("--cacert", path("ca.crt"), "-p", PORT, "SET", "a", "1"), "OK")
    for i in range(20):
        equal(cli("--cacert", path("ca.crt"), "-c", "-p", PORT + 1, "SET", f"key{i}", i), "OK")
    equal(cli("--cacert", path("ca.crt"), "-3", "-p", cluster.port(2), "GET", "a"), '"1"' if sys.stdout.isatty() else "1")


@case
def a_client_that_trusts_another_authority_does_not_talk_to_us():
    answer = cli("--cacert", path("other.crt"), "-p", PORT, "PING")
    assert "certificate verify failed" in answer, answer
    serves()


def python_clients():
    options = {"ssl": True, "ssl_ca_certs": path("ca.crt"), "ssl_check_hostname": True}
    r = redis.Redis(host="127.0.0.1", port=PORT, **options)
    value = bytes(random.randrange(256) for _ in range(300000))
    r.set("large", value)
    equal(r.get("large"), value)
    rc = redis.cluster.RedisCluster(host="127.0.0.1", port=PORT + 1, **options)
    for i in range(200):
        rc.set(f"p{i}", i)
    for i in range(200):
        equal(rc.get(f"p{i}"), b"%d" % i)
    rc.close()
    r.close()


if redis is None:
    skip("python redis talks through tls alone and routed", "python3-redis is not installed")
else:
    @case
    def python_redis_talks_through_tls_alone_and_routed():
        python_clients()


@case
def a_megabyte_each_way_in_a_pipeline_arrives_whole():
    value = os.urandom(1 << 20)
    with Secure() as r:
        equal(r("SET", "mb", value), "OK")
        for _ in range(8):
            r.send("GET", "mb")
        for _ in range(8):
            got = r.read()
            equal(got == value, True, f"{type(got).__name__} {got[:60] if isinstance(got, bytes) else got}")


@case
def a_blocked_client_that_closes_behind_a_large_pipeline_takes_nothing():
    with Secure() as admin:
        admin("SELECT", 1)
        eventually("database 1 answers", lambda: admin.pipeline([("LLEN", "jobs")]) == [0])
        with Secure() as r:
            client_id = r.pipeline([("SELECT", 1), ("CLIENT", "ID")])[1]
            r.sock.sendall(r.encode(("BLPOP", "jobs", 0)) + r.encode(("SET", "k", "x" * 1000)) * 15_000)
        eventually("the connection is closed", lambda: admin("CLIENT", "LIST", "ID", client_id) == b"")
        equal(admin.pipeline([("RPUSH", "jobs", "a"), ("LLEN", "jobs")]), [1, 1])


@case
def a_plain_client_at_the_tls_port_is_disconnected_without_a_word_of_ours():
    with plain() as s:
        s.sendall(b"PING\r\n" * 10)
        got = read_to_end(s)
        assert b"PONG" not in got, got
        assert len(got) < 16, got  # an alert
    serves()


@case
def clients_may_use_tls_1_2_with_forward_secret_aead_ciphers_but_nodes_may_not():
    for ciphers in ("ECDHE+AESGCM", "ECDHE+CHACHA20"):
        with Secure(made=tls_1_2(ciphers)) as r:
            equal((r("ECHO", "x" * 100_000), r.sock.version()), (b"x" * 100_000, "TLSv1.2"))
    refused(lambda: secure(made=tls_1_2("ALL:!AESGCM:!CHACHA20")))
    for port in (PEER_PORT, PORT + 10000, PORT + 9999):
        refused(lambda: secure(port, tls_1_2()))
    with secure() as s:
        equal(s.version(), "TLSv1.3")


@case
def renegotiation_is_refused():
    with subprocess.Popen(["openssl", "s_client", "-tls1_2", "-connect", f"127.0.0.1:{PORT}"], text=True,
                          stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE) as client:
        print("R", file=client.stdin, flush=True)
        client.wait(60)
        assert "no renegotiation" in client.stderr.read()


@case
def half_a_handshake_is_given_up_after_its_time():
    with plain() as silent, plain() as half:
        half.sendall(b"\x16\x03\x01\x02\x00\x01")
        equal(read_to_end(silent), b"")
        read_to_end(half)
    serves()


@case
def a_handshake_byte_by_byte_succeeds_if_it_is_in_time():
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    talk = context().wrap_bio(incoming, outgoing, server_hostname="127.0.0.1")
    with plain() as s:
        s.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

        def step(action):
            while True:
                try:
                    result = action()
                except ssl.SSLWantReadError:
                    result = None
                for byte in outgoing.read():
                    s.sendall(bytes([byte]))
                if result is not None:
                    return result
                incoming.write(s.recv(1))  # and taken byte by byte

        step(lambda: talk.do_handshake() or True)
        step(lambda: talk.write(b"PING\r\n"))
        equal(step(lambda: talk.read(7)), b"+PONG\r\n")


@case
def garbage_in_the_handshake_harms_nobody_else():
    before = cluster.children(1)
    maker, sink = ssl.MemoryBIO(), ssl.MemoryBIO()
    talk = context().wrap_bio(maker, sink, server_hostname="127.0.0.1")
    try:
        talk.do_handshake()
    except ssl.SSLWantReadError:
        pass
    hello = sink.read()
    dice = random.Random(5)
    for i in range(150):
        bent = bytearray(hello)
        for _ in range(dice.randrange(1, 10)):
            bent[dice.randrange(len(bent))] = dice.randrange(256)
        data = os.urandom(dice.randrange(1, 600)) if i % 5 == 0 else bytes(bent)
        with plain(PORT if i % 3 else PEER_PORT) as s:
            try:
                s.sendall(data)
                s.shutdown(socket.SHUT_WR)
            except OSError:
                pass
            read_to_end(s)
    equal(cluster.children(1), before)
    serves()


@case
def a_certificate_is_asked_of_clients_once_sighup_says_so():
    conf = os.path.join(cluster.dir, "1", "node.conf")
    with open(conf) as f:
        text = f.read()

    def reload(added):
        with open(conf, "w") as f:
            f.write(text.replace("[security]\n", "[security]\n" + added))
        kill(cluster.supervisor(1), signal.SIGHUP)

    def ping_at(port, certificate):
        try:
            with Secure(port, context(certificate=certificate)) as r:
                return r("PING")
        except (ssl.SSLError, ConnectionError):
            return None

    def ping(certificate):
        return same_everywhere(lambda port: ping_at(port, certificate))

    reload("tls_auth_clients = yes\ntls_min_version = 1.3\n")
    eventually("clients without a certificate are refused", lambda: ping(None) is None)
    equal(ping("client"), "PONG")
    equal(ping("stranger"), None)
    refused(lambda: secure(made=tls_1_2()))
    reload("tls_auth_clients = optional\n")
    eventually("clients without a certificate are taken", lambda: ping(None) == "PONG")
    equal(ping("client"), "PONG")
    equal(ping("stranger"), None)
    reload("")
    eventually("any client is taken", lambda: ping("stranger") == "PONG")


def certificate_now():
    def shown(port):
        with secure(port) as s:
            return s.getpeercert(binary_form=True)
    return same_everywhere(shown)


def replace(certificate, key):
    for source, target in ((certificate, "used.crt"), (key, "used.key")):
        shutil.copy(path(source), path(target + ".new"))
        os.rename(path(target + ".new"), path(target))
    kill(cluster.supervisor(1), signal.SIGHUP)


@case
def sighup_takes_new_certificates_and_keeps_the_old_ones_if_they_are_bad():
    first = certificate_now()
    with Secure() as old:
        equal(old("PING"), "PONG")
        replace("client.crt", "client.key")
        eventually("the new certificate is shown", lambda: certificate_now() != first)
        second = certificate_now()
        replace("node.crt", "client.key")
        eventually("the mistake is in the log", lambda: "the certificates in use stay" in cluster.log(1))
        equal(certificate_now() == second, True)
        replace("node.crt", "node.key")
        eventually("the first certificate is back", lambda: certificate_now() == first)
        equal(old("PING"), "PONG")


@case
def a_node_is_let_in_only_with_a_certificate_of_the_right_authority():
    for port in (unbound.port(1) + offset for offset in (10001, 10000, 9999)):  # worker, gossipd, antientropyd
        with secure(port, context(certificate="node")) as s:
            equal(s.version(), "TLSv1.3")
            s.settimeout(0.2)
            try:
                equal(s.recv(100), b"never")  # it waits for us to speak
            except TimeoutError:
                pass

        def without(name):
            with secure(port, context(certificate=name)) as s:
                s.sendall(b"x")
                if not s.recv(100):  # the alert comes after our side thinks that all is well
                    raise ConnectionError

        refused(lambda: without(None))
        refused(lambda: without("stranger"))
        with plain(port) as s:
            s.sendall(b"\x08\0\0\0garbagegarbage")
            got = read_to_end(s)
            assert len(got) < 16, got


@case
def a_proof_of_the_secret_is_good_for_one_connection_only():
    made = context(certificate="node")
    made.set_alpn_protocols(["clockwise-bound/1"])
    for port, process in ((PEER_PORT, "worker"), (PORT + 10000, "gossipd"), (PORT + 9999, "antientropyd")):
        with secure(port, made) as first, secure(port, made) as second:
            equal(first.selected_alpn_protocol(), "clockwise-bound/1", process)
            proof, other = first.recv(100), second.recv(100)
            equal((len(proof), proof == other), (32, False), process)
            second.sendall(proof)
            equal(read_to_end(second), b"", process)


def tool(*words, **environment):
    done = subprocess.run([os.path.join(BUILD, "clockwise"), "-p", str(PORT), *words, "cluster", "status"],
                          capture_output=True, text=True, timeout=60, env=dict(os.environ, **environment))
    return done.returncode, done.stderr


@case
def the_admin_tool_verifies_the_chain_and_the_name():
    trusted = ("--cacert", path("ca.crt"))
    equal(tool(*trusted), (0, ""))
    equal(tool("--tls", SSL_CERT_FILE=path("ca.crt")), (0, ""))
    equal(tool(*trusted, "--sni", "localhost"), (0, ""))
    equal(tool("--insecure"), (0, ""))
    for words, reason in ((("--tls",), "certificate verify failed"), ((*trusted, "--sni", "db1.example"), "mismatch")):
        status, text = tool(*words)
        equal((status, reason in text), (2, True), text)


@case
def a_node_certificate_without_client_use_is_refused_for_the_cluster_only():
    conf = os.path.join(CERTS, "usage.conf")
    for key, status in (("tls", 0), ("tls_cluster", 78)):
        with open(conf, "w") as f:
            f.write(f"[security]\n{key} = yes\ntls_cert = {path('server-only.crt')}\n"
                    f"tls_key = {path('server-only.key')}\ntls_ca = {path('ca.crt')}\n")
        done = subprocess.run([os.path.join(BUILD, "clockwised"), "-t", "-c", conf], capture_output=True,
                              text=True, timeout=20)
        equal((done.returncode, "does not allow TLS client use" in done.stderr), (status, status != 0), done.stderr)
    first = certificate_now()
    replace("server-only.crt", "server-only.key")
    eventually("the reload is refused", lambda: "does not allow TLS client use" in cluster.log(1))
    equal(certificate_now() == first, True)
    replace("node.crt", "node.key")


@case
def a_bad_certificate_stops_the_start_with_its_name():
    conf = os.path.join(CERTS, "bad.conf")
    for key, text in (("locked.key", "locked.key"), ("client.key", "client.key"), ("absent.key", "absent.key"),
                      ("rsa.key", "rsa.key: the key does not match")):
        with open(conf, "w") as f:
            f.write(f"[security]\ntls = yes\ntls_cert = {path('node.crt')}\ntls_key = {path(key)}\n")
        done = subprocess.run([os.path.join(BUILD, "clockwised"), "-t", "-c", conf], capture_output=True,
                              text=True, timeout=20)
        equal(done.returncode, 78)
        assert text in done.stderr, done.stderr
    with open(conf, "w") as f:
        f.write(f"[security]\ntls_key = {path('node.key')}\ntls = yes\n")
    done = subprocess.run([os.path.join(BUILD, "clockwised"), "-t", "-c", conf], capture_output=True,
                          text=True, timeout=20)
    equal((done.returncode, done.stderr.strip()), (78, f"{conf}:3: tls: needs tls_cert"))


def issue(name, starts, expires, signer="ca", extension="subjectAltName=IP:127.0.0.1"):
    """NAME.crt, followed by its signer's chain, and NAME.key. Times are days from now."""
    def openssl(words):
        subprocess.run(["openssl", *words.split()], cwd=CERTS, check=True, capture_output=True)

    start, end = (time.strftime("%y%m%d%H%M%SZ", time.gmtime(time.time() + days * 86400)) for days in (starts, expires))
    with open(path("index"), "w"), open(path("ca.conf"), "w") as f:
        f.write("[ca]\ndefault_ca=own\n[own]\ndatabase=index\nserial=serial\nnew_certs_dir=.\ndefault_md=sha256\n"
                "copy_extensions=copy\npolicy=names\n[names]\ncommonName=supplied\n")
    openssl(f"req -newkey ed25519 -nodes -keyout {name}.key -subj /CN={name} -addext {extension} -out request")
    openssl(f"ca -batch -notext -rand_serial -config ca.conf -keyfile {signer}.key -startdate {start} -enddate {end} "
            f"-in request -out {name}.crt " + ("-selfsign" if signer == name else f"-cert {signer}.crt"))
    with open(path(name + ".crt"), "a") as f, open(path(signer + ".crt")) as chain:
        f.write(chain.read())


def health(k):
    return subprocess.run([os.path.join(BUILD, "clockwise"), "-p", str(cluster.port(k)), "--insecure", "health"],
                          capture_output=True, text=True, timeout=60).stdout


@case
def the_configuration_check_verifies_dates_usage_and_chain():
    issue("expired", -9, -1)
    issue("early", 1, 9)
    issue("for-clients", -1, 9, extension="extendedKeyUsage=clientAuth")
    issue("old-issuer", -9, -1, extension=AUTHORITY)
    issue("orphan", -9, 9, "old-issuer")
    for key, name, ca, reason in (("tls", "expired", "ca", "has expired"), ("tls", "early", "ca", "not yet valid"),
                                  ("tls", "for-clients", "ca", "purpose"),
                                  ("tls", "orphan", "other", "old-issuer: certificate has expired"),
                                  ("tls_cluster", "stranger", "ca", "issuer"), ("tls", "stranger", "ca", ""),
                                  ("tls_cluster", "other", "other", "")):
        with open(path("check.conf"), "w") as f:
            f.write(f"[security]\n{key} = yes\ntls_cert = {path(name)}.crt\ntls_key = {path(name)}.key\n"
                    f"tls_ca = {path(ca)}.crt\n")
        done = subprocess.run([os.path.join(BUILD, "clockwised"), "-t", "-c", path("check.conf")],
                              capture_output=True, text=True, timeout=60)
        equal((done.returncode, reason in done.stderr), (78 if reason else 0, True), f"{name}: {done.stderr}")


@case
def health_warns_of_each_kind_of_certificate_and_on_every_node():
    issue("issuer", -300, 20.5, extension=AUTHORITY)
    issue("aging", -80, 10.5, "issuer")
    issue("root", -300, 25.5, "root", AUTHORITY)
    with open(path("ca.crt"), "a") as bundle, open(path("root.crt")) as root:
        bundle.write(root.read())
    replace("aging.crt", "aging.key")
    for k, text in ((1, "DEGRADED"), (1, "the TLS certificate of node1 expires in 10 days"),
                    (1, "intermediate TLS certificate of node1 expires in 20 days"),
                    (1, "CA certificate of node1 expires in 25 days"), (2, "of node1 expires within 2 weeks")):
        eventually(f"node {k} says: {text}", lambda: text in health(k))
    expiries = cluster.metrics(1).values("tls_certificate_expiry_time_seconds")
    equal([(expiry - time.time()) // 86400 for expiry in expiries], [10, 20, 25])
    replace("node.crt", "node.key")
    eventually("the warning ends", lambda: (text := health(1)) and "TLS certificate of node1" not in text)


@case
def the_admin_tool_reaches_a_server_that_has_only_tls_1_2():
    made = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    made.maximum_version = ssl.TLSVersion.TLSv1_2
    made.load_cert_chain(path("node.crt"), path("node.key"))
    port = free_port()
    with socket.create_server(("127.0.0.1", port)) as server, subprocess.Popen(
            [os.path.join(BUILD, "clockwise"), "-p", str(port), "--cacert", path("ca.crt"), "cluster", "status"],
            stderr=subprocess.DEVNULL):
        server.settimeout(60)
        with made.wrap_socket(server.accept()[0], server_side=True) as s:
            equal(s.recv(1), b"*")


def starts_of_worker_0():
    return len(re.findall(r"worker 0 \(pid \d+\) is ready", cluster.log(1)))


@case
def a_killed_worker_comes_back_with_its_certificate_and_links():
    starts = starts_of_worker_0()
    kill(cluster.children(1)["worker-0"])
    eventually("its successor is ready", lambda: starts_of_worker_0() > starts and b"ring_ready:1" in info())
    cluster.await_connected()
    serves()


@case
def processes_that_restart_after_a_failed_reload_use_the_old_certificate():
    first, starts, before = certificate_now(), starts_of_worker_0(), cluster.children(1)
    replace("stranger.crt", "stranger.key")
    eventually("the reload fails", lambda: "would reject the certificate /CN=stranger" in cluster.log(1))
    for name in ("worker-0", "gossipd"):
        kill(before[name])
    eventually("the successor is ready", lambda: starts_of_worker_0() > starts)
    eventually("gossipd answers", lambda: "the last reload of node1 failed" in health(1))
    equal(certificate_now() == first, True)
    replace("node.crt", "node.key")
    cluster.await_connected()


@case
def a_reload_warns_if_the_previous_and_the_new_files_reject_each_other():
    def is_trusted():
        try:
            return certificate_now()
        except ssl.SSLCertVerificationError:
            return False

    def warnings():
        return [cluster.log(1).count(f"{who} will reject") for who in ("nodes with the previous tls_ca", "this node")]

    shutil.copy(path("ca.crt"), path("first-ca.crt"))
    for authorities, name, wanted in ((["other"], "stranger", [1, 1]), (["other", "first-ca"], "node", [2, 1]),
                                      (["other", "first-ca"], "stranger", [2, 1]), (["first-ca"], "node", [2, 2])):
        previous = certificate_now()
        with open(path("ca.crt"), "w") as bundle:
            for authority in authorities:
                with open(path(f"{authority}.crt")) as f:
                    bundle.write(f.read())
        replace(f"{name}.crt", f"{name}.key")
        eventually("the certificate is in use", lambda: is_trusted() not in (False, previous))
        equal(warnings(), wanted)
    cluster.await_connected()


@case
def a_wiped_node_is_filled_again_through_tls():
    with Secure() as r:
        for i in range(300):
            equal(r("SET", f"fill{i}", i), "OK")
    cluster.run("kill", 2)
    cluster.run("wipe", 2)
    cluster.run("start", 2)

    def filled():
        try:
            with Secure(cluster.port(2)) as r, Secure() as other:
                return r("DBSIZE") >= other("DBSIZE") >= 300
        except OSError:
            return False
        except Error as error:  # one of the two replicas is not in sync yet
            assert str(error).startswith("NOQUORUM"), error
            return False

    eventually("node 2 has every key", filled)


@case
def both_nodes_log_a_wrong_secret_with_the_address():
    cluster.run("stop", 2)
    with open(os.path.join(cluster.dir, "cluster.json")) as f:
        settings = json.load(f)
    settings["added"] = {"2": ["secret=another"]}
    with open(os.path.join(cluster.dir, "cluster.json"), "w") as f:
        json.dump(settings, f)
    known = {k: len(cluster.log(k)) for k in (1, 2)}
    cluster.run("start", 2, "--no-wait")
    for k in (1, 2):
        eventually(f"node {k} logs the reason", lambda: re.search(
            r"worker.*127\.0\.0\.1.* failed: .*(different cluster|same) secret", cluster.log(k)[known[k]:]))


shutil.rmtree(CERTS, ignore_errors=True)
finish()
