"""Stages, their summary, and the tests that are left out."""

import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

HERE = Path(__file__).resolve().parent


class Stages(unittest.TestCase):
    def setUp(self):
        self.folder = Path(tempfile.mkdtemp())
        self.addCleanup(shutil.rmtree, self.folder)

    def script(self, name, *arguments, ci=""):
        variables = {**os.environ, "CAUSEWAY_STAGES": str(self.folder), "CI": ci}
        return subprocess.run([HERE / name, *arguments], env=variables, capture_output=True, text=True, check=False)

    def test_a_process_in_a_session_of_its_own_is_named_and_killed(self):
        done = self.script("stage.py", "leaky", "sh", "-c", "setsid sleep 600 & echo $!")

        self.assertIn("left behind by leaky", done.stdout)
        self.assertFalse(Path("/proc", done.stdout.split()[0]).exists())

    def test_a_failure_comes_after_later_stages_and_the_totals(self):
        failed = self.script("stage.py", "early", "sh", "-c", "echo the cause; exit 3")
        passed = self.script("stage.py", "late", "echo", "  Summary [ 1s] 7 tests run: 7 passed, 2 skipped")
        self.assertEqual((failed.returncode, passed.returncode), (1, 0))

        summary = self.script("summary.py", self.folder, "2").stdout
        self.assertRegex(summary, r"\n7 passed, 1 failed, 2 skipped\n+FAILED: early\nthe cause\n+time: .*\n$")

    def test_a_missing_tool_leaves_tests_out_except_in_ci(self):
        record = self.folder / "missing"
        record.write_text("Node.js 26 and npm\n")

        self.assertEqual(self.script("needs.py", "filter", record).stdout, "all() - test(signin::sso::)\n")
        self.assertEqual(self.script("needs.py", "left-out", record, "browser").returncode, 0)
        self.assertEqual(self.script("needs.py", "left-out", record, "mix").returncode, 1)
        self.assertIn("browser", self.script("needs.py", "report", record).stdout)
        self.assertEqual(self.script("needs.py", "filter", record, ci="true").returncode, 1)
