# Prints `make help`: the headings (##@) and the described targets (##) of a Makefile, wrapped for 80 columns.
# With -v sections=N, it stops after N headings.
/^##@ / && sections && headings == sections { exit }
/^##@ / { printf "%s%s\n", (headings++ ? "\n" : ""), substr($0, 5) }

/^[a-z-]+:.*## / {
    line = sprintf("  make %-16s ", substr($0, 1, index($0, ":") - 1))
    count = split(substr($0, index($0, "## ") + 3), words, " ")
    for (i = 1; i <= count; i++) {
        if (length(line) + 1 + length(words[i]) > 79) {
            print line
            line = sprintf("%24s", "")
        }
        line = line " " words[i]
    }
    print line
}
