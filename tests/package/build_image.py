#!/usr/bin/env python3
"""Builds the Containerfile with buildah, on a root from debootstrap. That needs no registry and no engine.
A ready package replaces the stage that compiles.

usage: build_image.py [DEB]"""
import os
import shutil
import sys
import tempfile

import hosts
from containers import IMAGE, STORE
from lib import ROOT, case, finish

MINIMAL = os.path.join(hosts.TOP, "minimal")
BUILD_S = 3600


@case
def buildah_builds_the_image():
    def buildah(*words):
        return hosts.run("unshare", "--mount", "buildah", "--storage-driver=overlay", f"--root={STORE}",
                         f"--runroot={scratch}/run", *words, timeout=BUILD_S, detach=False)

    hosts.debootstrap(MINIMAL)
    # Debian's image and installer enable this suite, and only it has Clang 22.
    with open(f"{MINIMAL}/etc/apt/sources.list.d/security.list", "w") as f:
        print(f"deb {hosts.MIRROR}-security bookworm-security main", file=f)
    shutil.rmtree(STORE, ignore_errors=True)
    with tempfile.TemporaryDirectory() as scratch:
        buildah("from", "--name=base", "scratch")
        buildah("add", "base", MINIMAL, "/")
        buildah("config", "--env=PATH=" + hosts.ENVIRONMENT["PATH"], "base")
        buildah("commit", "--rm", "base", "localhost/debian")
        stage = "--build-arg=DEB_BUILD_OPTIONS=" + os.environ.get("DEB_BUILD_OPTIONS", "")
        if len(sys.argv) > 1:
            os.makedirs(f"{scratch}/stage/src/build")
            shutil.copy(sys.argv[1], f"{scratch}/stage/src/build")
            stage = f"--build-context=build={scratch}/stage"
        buildah("build", "--isolation=chroot", "--format=docker", "--pull-never", "--build-arg=BASE=localhost/debian",
                stage, f"--tag={IMAGE}", ROOT)


finish()
