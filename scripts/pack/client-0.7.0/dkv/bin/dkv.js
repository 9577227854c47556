#!/usr/bin/env node
// The command and every module of a dkv that was installed from Git without its build, which
// replaces this folder. The advice is the name of an import, because runtimes and bundlers report a
// missing export before they run a `throw`.
import "dkv has no code, because it was installed without its build. Install git+URL#built instead, or use npm without --ignore-scripts";
