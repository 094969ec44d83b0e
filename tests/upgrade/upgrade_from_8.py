#!/usr/bin/env python3
"""A held upgrade from release 0.4.0, which speaks protocol 8: see held_upgrade.py."""
import os
import sys

sys.path += [os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "integration", folder)
             for folder in ("lib", "backup")]

import held_upgrade

held_upgrade.main(8)
