#!/usr/bin/env python3
"""Configuration files as people type and save them, read through clockwised -T."""
import hashlib
import os
import re
import subprocess
import tempfile

from lib import BUILD, ROOT, case, equal, finish

SECRET = "topsecretword"
folder = tempfile.TemporaryDirectory()


def save(name, content, mode=0o600):
    path = os.path.join(folder.name, name)
    with open(path, "wb") as f:
        f.write(content if isinstance(content, bytes) else content.encode())
    os.chmod(path, mode)
    return path


def run(content, flag="-T", **env):
    """The exit status, the output and the messages. Neither may ever contain the secret."""
    clean = {k: v for k, v in os.environ.items() if k != "CREDENTIALS_DIRECTORY"}
    done = subprocess.run([os.path.join(BUILD, "clockwised"), flag, "-c", save("node.conf", content)],
                          capture_output=True, text=True, errors="replace", timeout=30, env={**clean, **env})
    assert SECRET not in (done.stdout + done.stderr).lower(), f"{content!r} leaks: {done.stdout}{done.stderr}"
    return done.returncode, done.stdout, done.stderr.replace(folder.name, "")


def says(content, status, cause, **options):
    got, _, messages = run(content, **options)
    assert got == status and re.search(cause, messages), f"{content!r}: {got}, {messages!r} lacks {cause!r}"


@case
def typed_values_are_read_as_meant():
    for section, typed, want in (
            ("node", "CPU_PIN = Off", "cpu_pin = no"),
            ("node", "cpu-pin: TRUE", "cpu_pin = yes"),
            ("node", "workers = 3 ; three", "workers = 3"),
            ("node", "port = '6379'  # as Redis", "port = 6379"),
            ("node", "\u00a0port\u00a0=\u00a0\u201c6379\u201d\u200b", "port = 6379"),
            ("node", "log_level = WARNING", "log_level = warn"),
            ("node", 'zone = "Rack1" # top', "zone = Rack1"),
            ("node", "zone = # none", "zone ="),
            ("node", "unixsocketperm = 0660", "unixsocketperm = 660"),
            ("cluster", 'seeds = "db1:1", "[::1]:2" # two', "seeds = db1:1, [::1]:2"),
            ("cluster", "request_timeout = 1.5s", "request_timeout = 1500ms"),
            ("cluster", "request_timeout = .25 Seconds", "request_timeout = 250ms"),
            ("cluster", "auto_remove_after = 0", "auto_remove_after = 0ms"),
            ("limits", "hint_age = 90 min", "hint_age = 90m"),
            ("limits", "hint_age = 1h 30m", "hint_age = 90m"),
            ("limits", "hint_bytes = 1 GB", "hint_bytes = 1gb"),
            ("limits", "hint_bytes = 1.5GiB", "hint_bytes = 1536mb"),
            ("limits", "hint_bytes = 512m", "hint_bytes = 512mb"),
            ("security", "tls_auth_clients = On", "tls_auth_clients = yes"),
            (' Prefix  "Cart ;x" ', 'N = "5" # more', "n = 5")):
        status, out, messages = run(f"[{section}] # heading\n{typed}\n")
        equal((status, want in out.splitlines()), (0, True), typed + messages)


@case
def a_master_name_may_have_punctuation():
    for typed, names, warns in (("{jobs}:2", ["{jobs}:2"], False), ("a;b=2, bob's", ["a;b=2", "bob's"], True),
                                ('"jobs:2", "cache"', ["jobs:2", "cache"], False)):
        status, out, messages = run(f"[cluster]\nsentinel_names = {typed}")
        read = re.search("sentinel_names = (.*)", out)[1].replace(",", " ").split()
        equal((status, read, "taken literally" in messages), (0, names, warns), typed)


@case
def a_value_with_a_second_reading_draws_a_warning():
    says("[cluster]\nsentinel_names = jobs ; cache", 0, "starts a comment")
    says("[limits]\nchange_retention = 10m", 0, "not mean minutes")


@case
def a_redis_conf_gets_our_lines_for_its_settings():
    status, _, advice = run(f"""# Redis
        bind 127.0.0.1 -127.0.0.2 -192.0.2.1
        port 1
        PORT "6380"
        timeout 300
        appendfsync no
        appendonly yes
        databases 99
        maxmemory 2gb
        lazyfree-lazy-expire yes
        requirepass "#{SECRET}=x"
        {SECRET} spilled
        masterauth {SECRET}
        tls-key-file-pass {SECRET}
        user app on >{SECRET} ~*""", "-t")
    first, lines = advice.split("\n", 1)
    equal((status, "format of Redis" in first), (78, True), advice)
    for remark in ("databases does not take", "[database 0]\nmaxmemory = 2gb", "no equivalent: lazyfree-lazy-expire"):
        assert remark in lines, advice
    status, out, messages = run(lines.replace("/etc/clockwise/password", save("password", SECRET)))
    equal({"bind = 127.0.0.1, 127.0.0.2", "port = 6380", "client_idle = 5m", "durability = never",
           "db0_mode = linearizable"} - set(out.splitlines()), set(), messages)
    says("tls-port 6380\nport 0", 78, r"(?s)port = 6380\n.*tls = yes\ntls_auth_clients = yes")
    says("port = 6380", 78, r"belongs in section \[node]")


@case
def a_redis_conf_is_read_however_it_is_saved():
    save("10.part", "maxmemory 1m\nmaxclients 5\nTIMEOUT 9\n")
    save("20.part", "\ufeffmaxclients 7\r\n")
    text = f"""# It's Redis's
        timeout 1
        include "{folder.name}/*.part"
        include {folder.name}/*.none
        requirepass "#{SECRET} \\"x"
        maxmemory-policy 'allkeys-lfu'
        appendonly yes
        appendfsync everysec
        save ""
        oom-score-adj-values 0 200 800
        hash-max-listpack-entries 512
        user default on nopass sanitize-payload ~* &* +@all
        """
    for saved in text, "\ufeff" + text.replace("\n", "\r\n"), text.replace("\n", "\r"):
        status, out, notes = run(saved)
        equal({"port = 6379", "max_clients = 7", "client_idle = 9s", "requirepass = ********",
               "db0_mode = linearizable", "durability = always"} - set(out.splitlines()), set(), notes)
        equal(out.count("]\nmaxmemory = 1000000\nmaxmemory-policy = allkeys-lfu\n"), 16, out[-200:])
        assert status == 0 and re.search("no effect: .*appendfsync.* hash-max-listpack-entries", notes), notes


def run_named(name, content, *flags):
    """Like run(), in the folder of the file."""
    done = subprocess.run([os.path.abspath(os.path.join(BUILD, "clockwised")), "-T", save(name, content), *flags],
                          capture_output=True, text=True, timeout=30, cwd=folder.name)
    return done.returncode, (done.stdout + done.stderr).replace(os.path.realpath(folder.name), "")


@case
def the_relative_paths_of_a_redis_conf_start_at_dir():
    for name in "d[1]/conf.d", "near":
        os.makedirs(os.path.join(folder.name, name))
    save("d[1]/conf.d/a.conf", "requirepass x\n")
    save("near/a.conf", "maxclients 5\n")
    for text, flags, status, *wanted in (
            ("dir d[1]\ninclude conf.d/*.conf", [], 0, "requirepass = *"),
            ("dir d[1]\ninclude conf.d/a.conf", [], 0, "requirepass = *"),
            ("dir d[1]\ndir conf.d\ninclude *.conf", [], 0, "requirepass = *", "data_dir = /d[1]/conf.d\n"),
            ("include near/*\ndir d[1]\ninclude none/*", [], 0, "max_clients = 5\n"),
            ("unixsocket s\ndir d[1]", [], 0, "unixsocket = /d[1]/s\n"),
            ("dir d[1]\nunixsocket s\ninclude conf.d/*", ["--dir", "e"], 0, "unixsocket = /e/s\n", "requirepass = *"),
            ("dir d[1]", ["--unixsocket", "s", "--include", "near/*"], 0, "unixsocket = /s\n", "max_clients = 5\n"),
            ("dir d[1]\ninclude near/*", [], 78, ":2: include near/* matches no file in /d[1], but some in the work"),
            ("dir d[1]", ["--include", "conf.d/*"], 78, "but some in /d[1]"),
            ("include conf.d/*", ["--dir", "d[1]"], 78, "but some in /d[1]"),
            ("dir missing\ninclude conf.d/*", [], 78, "cannot include conf.d/* from /missing")):
        got, said = run_named("a.conf", text, *flags)
        equal((got, [part for part in wanted if part not in said]), (status, []), f"{text}: {said[-300:]}")


@case
def an_include_does_not_skip_a_folder_that_cannot_be_read():
    os.symlink("loop", os.path.join(folder.name, "loop"))
    says(f"include {folder.name}/loop/*.conf", 78, "a folder cannot be read")


@case
def a_redis_conf_without_settings_has_the_defaults_of_redis():
    for name, text, port in (("redis.conf", "# port 1\n\n", 6379), ("valkey.conf", "", 6379),
                             ("other.conf", "# port 1\n", 7379), ("redis.conf", "[node]\n", 7379)):
        status, said = run_named(name, text)
        equal((status, f"\nport = {port}\n" in said, "profile = redis" in said), (0, True, port == 6379), name)


@case
def maxmemory_bounds_each_linearizable_database_without_a_bound_of_its_own():
    text = "[cluster]\ndatabases = 4\n[database 2]\nmaxmemory = 0\n"
    said = run_named("a.conf", text, "--maxmemory", "9", "--maxmemory-policy", "allkeys-lru")[1]
    bound = "maxmemory = 9\nmaxmemory-policy = allkeys-lru\n"
    assert f"\n[database 1]\n{bound}\n[database 2]\nmaxmemory = 0\n\n[database 3]\n{bound}" in said, said[-500:]
    assert "no effect on database 0" in said and "[database 0]" not in said, said[-500:]


@case
def a_line_of_a_redis_conf_that_cannot_be_honoured_is_refused():
    for line in (f"user default on >{SECRET} ~* +@all", "user default on nopass ~* +@all -flushall", "loadmodule a.so",
                 'rename-command FLUSHALL ""', "tls-port 6380", "tls-protocols TLSv1.3", "unixsocketgroup redis",
                 "min-replicas-to-write 1", "replicaof db1 6379", f"{SECRET} 1", f"requirepass {SECRET} # mine",
                 f'requirepass "{SECRET}', "maxmemory lots", "port 70000", "bind 0.0.0.0", "include /missing",
                 f"include {folder.name}/node.conf"):
        says(f"hz 10\n{line}\n", 78, "^(.*no effect.*\n)?/node.conf:2: ")
    says(f"hz 10\n\0requirepass {SECRET}", 78, "not text")


@case
def a_database_section_has_the_settings_of_a_database():
    status, out, _ = run('[Database 2] # cache\nMAXMEMORY = "8mb"\nmax_staleness = 1.5s\nnotify-keyspace-events =\n')
    equal((status, out.split("[database 2]\n")[1]),
          (0, "maxmemory = 8388608\nnotify-keyspace-events = \nmax-staleness = 1500ms\n"))
    for text, cause in (("[database 4]", "3: .*no such database"), ("[database 16]", "3: .*no such database"),
                        ("[database]", "3: .*number"), ("[database 0]", "3: .*linearizable"),
                        ("[database 1]\nmaxmemory = lots", "4: .*memory value"),
                        ("[database 1]\nw = 1", "4: .*settings"),
                        ("[database 1]\nmaxmemory = 1\n[database 1]\nmaxmemory = 2", "6: .*already set in line 4")):
        says(f"[cluster]\ndatabases = 4\n{text}\n", 78, "node.conf:" + cause)


@case
def the_example_means_the_same_however_it_is_saved():
    with open(os.path.join(ROOT, "packaging", "clockwise.conf.example")) as f:
        text = re.sub(r"^;", "", f.read(), flags=re.M)
    want = run(text)
    equal((want[0], want[2], '[prefix "cart:"]' in want[1]), (0, "", True))
    for saved in (text.replace("\n", "\r\n"), text.replace("\n", "\r"), text.replace("\n", "\r") + "\n",
                  "\ufeff" + text, text.rstrip(), text.replace("\n", " \t\n    "), text.replace(" = ", "="),
                  text.upper().replace("CART:", "cart:").replace("= CLOCKWISE", "= clockwise"), want[1]):
        equal(run(saved), want)
    for encoding in ("utf-16", "utf-16-le", "utf-16-be"):
        says(text.encode(encoding), 78, "UTF-16")


@case
def free_text_stays_literal_and_draws_a_warning():
    for name, cause in (("a # b", "comment"), ("a ;b", "comment"), ('a"', "quotes"), ("${X}a", "environment"),
                        ("a\u00a0", "no-break"), ("*.acl", "glob"), ("a\rb", "carriage return")):
        value = save(name, "user default on nopass ~* +@all\n")
        says(f"[security]\naclfile = {value}\n", 0, f"node.conf:2: warning: .*{cause}")
        assert f"aclfile = {value}\n".replace("\r", "\n") in run(f"[security]\naclfile = {value}\n")[1]
    for value, cause in ((f'"{SECRET}"', "quotes"), (f"{SECRET} # mine", "comment"), ("${PASSWORD}", "environment"),
                         ("$PASSWORD", "environment"), (f"\u00a0{SECRET}", "no-break"), ("********", "mask")):
        for flag in ("-t", "-T"):
            says(f"[cluster]\nsecret = {value}\n", 0, f"warning: secret: .*{cause}", flag=flag)
    says('[prefix "cart:*"]\nw = 1\n', 0, "glob")
    for value in (f"a#b;c$d*{SECRET}", "#" + hashlib.sha256(b"x").hexdigest().upper()):
        status, out, messages = run(f"[security]\nrequirepass = {value}\n")
        equal((status, "requirepass = ********\n" in out, messages), (0, True, ""))


@case
def a_data_dir_with_a_comment_must_exist():
    path = f"{folder.name}/data  # the SSD"
    says(f"[node]\ndata_dir = {path}\n", 78, "data_dir: .*comment")
    os.mkdir(path)
    says(f"[node]\ndata_dir = {path}\n", 0, "warning: data_dir: .*comment")


@case
def errors_name_the_cause_and_no_secret():
    for text, cause in (
            (f"[security]\nrequirepass {SECRET}", "'=' is missing after requirepass"),
            (f"[security]\nrequirepass {SECRET}==", "'=' is missing after requirepass"),
            (f"[security]\nrequirepass\u00a0{SECRET}:1", "'=' is missing after requirepass"),
            (f"[security]\nmasterauth {SECRET}=1", "'=' is missing"),
            (f"[security]\nrequirepass{SECRET}=1", "unknown key"),
            (f"[security]\nrequirepass =\n  {SECRET}=1", "one line"),
            (f"[security]\n{SECRET}==", "one line"),
            (f"[security]\ntls = no requirepass = {SECRET}", "own line"),
            (f"[security]\nrequirepass_file = {SECRET}", "not an absolute path"),
            (f"[security]\npassword = {SECRET}", "unknown key password"),
            (f"[node]\nrequirepass = {SECRET}", r"belongs in section \[security\]"),
            (f'[prefix "a"]\nsecret = {SECRET}', r"belongs in section \[cluster\]"),
            (f"[cluster]\nseeds = redis://:{SECRET}@db1:7379", "not a URL"),
            ("[node]\nport = 1\nPORT = 2", "already set in line 2"),
            ("[node]\nport = ${PORT}", "environment"),
            ('[node]\ndata_dir = "/srv"', "quotes"),
            ("[node]\ndata_dir = ~/data", "'~'"),
            ("[node]\nmax_clients = 10,000", "separator"),
            ("[node]\nmax_clients = 10.000", "ambiguous"),
            ("[limits]\nhint_bytes = 1,5gb", "separator"),
            ("[limits]\nhint_bytes = 1.024mb", "ambiguous"),
            ("[limits]\nhint_bytes = 12 apples", "unknown unit"),
            ("[limits]\nhint_age = 2 months", "unknown unit"),
            ("[limits]\nhint_age = 3600", "no unit"),
            ("[limits]\nhint_age = 1h30", "no unit"),
            ("[cluster]\nhedge_min = 1.5ms", "whole number"),
            ("[cluster]\nseeds = a:1;b:2", "seeds: "),
            ("[prefix cart:]", "double quotes")):
        says(text + "\n", 78, r"node.conf:\d: .*" + cause)


@case
def secrets_come_from_files_and_credentials():
    exposed = "[node]\nbind = 192.0.2.1\n[cluster]\nsecret_file = {0}\n[security]\nrequirepass_file = {0}\n"
    path = save("pass", SECRET + "\r\n")
    for value in (path, "pass", "%d/pass", "${CREDENTIALS_DIRECTORY}/pass"):
        status, out, messages = run(exposed.format(value), CREDENTIALS_DIRECTORY=folder.name)
        equal((status, out.count("********"), messages), (0, 2, ""))
    says(exposed.format("pass"), 78, "CREDENTIALS_DIRECTORY")
    says(exposed.format(path + "x"), 78, "No such file")
    says(exposed.format(path) + "requirepass = x\n", 78, "only one")
    says(exposed.format(save("pass", SECRET, 0o644)), 0, "every user may read")
    for content, cause in (("\n", "empty"), (f"{SECRET}\nmore\n", "more than one line"), (SECRET * 10, "longer"),
                           (SECRET.encode("utf-16"), "UTF-16"), (f"{SECRET}\0x", "not text")):
        says(exposed.format(save("pass", content)), 78, cause)


@case
def the_guard_covers_every_bind_address_and_name():
    # The resolver reads the last one as 192.0.2.1 without asking a name server. Nothing is bound by -T.
    for bind in ("127.0.0.1, 192.0.2.1", "192.0.2.1 ::1", "localhost, 192.0.2.1", "0xc0000201"):
        says(f"[node]\nbind = {bind}\n", 78, "node.conf:2: bind: 192.0.2.1 .*requirepass")
        says(f"[node]\nbind = {bind}\n[security]\nrequirepass = x\n", 78, "bind: 192.0.2.1 .*secret")
        status, out, _ = run(f"[node]\nbind = {bind}\n[security]\nrequirepass = x\n[cluster]\nsecret = y\n")
        equal((status, "announce = 192.0.2.1\n" in out), (0, True), bind)
    says("[node]\nbind = 0x0\nannounce = localhost\n", 78, "0.0.0.0 is not a loopback address")
    says("[node]\nbind = 0.0.0.0, 127.0.0.1\nannounce = localhost\n", 78, "already includes")
    equal(run("[node]\nbind = localhost\n")[0], 0)


folder.cleanup()
finish()
