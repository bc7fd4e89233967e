"""The backends that the marathon runs on. The module `NAME` has the class `Name`."""
