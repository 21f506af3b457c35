# The commands of kubectl.sh, with the newest kubectl.
PATH="$TOOLS/programs/bin:$PATH" exec bash tasks/kubectl.sh
