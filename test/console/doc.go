// Package console tests the console in chromium, against nodes that are processes of the
// program WRIT_NODE, which is test/helpers/consolenode. It also tests the site that "make docs" has built.
// It is a module of its own, so that Writ does not depend on a driver
// for browsers. CONSOLE_PICTURES names a directory that gets a picture of every view.
package console
