# Configuration of one Kagero node: kagero run --config /etc/kagero/config.yaml
#
# This file has the settings of a first cluster, and `kagero run --help` lists all. Keys are the names of the flags. A flag
# wins over the environment (KAGERO_<OPTION>, e.g. KAGERO_NODE_LABELS), and that over this file. A line that begins with
# `#key:` shows a setting, with its default or, where it has none, an example.
#
# <!-- In Kagero's repository, the rest is generated from the table of settings: there, do not edit -->
