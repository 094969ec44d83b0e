"""Finds the scenarios, installs their npm packages, and starts them. The other files of this folder share it."""
import hashlib
import os
import shutil
import subprocess
import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path += [str(HERE.parent / "integration" / "lib"), str(HERE.parent / "load")]

from lib import BUILD  # noqa: E402

DATABASE = 1
INTERPRETERS = {
    ".js": ["node", str(HERE / "node" / "harness.js")],
    ".php": ["php"],
    ".py": ["/usr/bin/python3", "-B", "-E"],  # the Python that sees Debian's packages
    ".rb": ["ruby", "-W0"],
}


def scenarios():
    files = (path for language in ("node", "php", "python", "ruby") for path in sorted((HERE / language).glob("*.*")))
    return {path.stem: path for path in files if path.stem != "harness"}


def node_modules():
    """The packages of package-lock.json, fetched into the build tree once."""
    folder = Path(BUILD, "apps-" + hashlib.sha256((HERE / "package-lock.json").read_bytes()).hexdigest()[:16])
    if not (folder / "complete").exists():
        folder.mkdir(parents=True, exist_ok=True)
        for name in ("package.json", "package-lock.json"):
            shutil.copy(HERE / name, folder)
        if subprocess.run(["npm", "ci", "--no-audit", "--no-fund", "--ignore-scripts", "--loglevel=error"],
                          cwd=folder, stdout=sys.stderr).returncode != 0:
            sys.exit("npm could not install the packages of tests/apps/package.json")
        (folder / "complete").touch()
    return folder / "node_modules"


def compile_go(path):
    """A program in the build tree, made from Debian's Go packages."""
    program = Path(BUILD, "apps-go", path.stem)
    env = {**os.environ, "GO111MODULE": "off", "GOPATH": "/usr/share/gocode", "GOCACHE": str(program.parent / "cache")}
    subprocess.run(["go", "build", "-o", program, path], env=env, check=True)
    return program


def start(path, port, other_port, settings=(), **options):
    """Start a program of this folder, with two ports of one cluster. `settings` are more environment variables."""
    env = {**os.environ, "APP_PORT": port, "APP_OTHER_PORT": other_port, "APP_DB": DATABASE, **dict(settings)}
    if path.suffix == ".js":
        env["NODE_PATH"] = node_modules()
    command = [compile_go(path)] if path.suffix == ".go" else [*INTERPRETERS[path.suffix], path]
    return subprocess.Popen(command, env={name: str(env[name]) for name in env}, text=True, **options)
