package textutil

import (
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"unicode"
)

// This file writes the commands that Writ tells its users to type, for the shells of their operating system.

// Shell is a family of shells.
type Shell uint8

const (
	// POSIXShell stands for sh, bash and zsh.
	POSIXShell Shell = iota
	// WindowsShell stands for both cmd and PowerShell, because a program cannot tell which of them has started it.
	WindowsShell
)

// NativeShell returns the dialect of this operating system.
func NativeShell() Shell {
	if runtime.GOOS == "windows" {
		return WindowsShell
	}
	return POSIXShell
}

// Python returns the name of Python's interpreter.
func (d Shell) Python() string { return [...]string{POSIXShell: "python3", WindowsShell: "python"}[d] }

// Curl returns the name of curl. In Windows PowerShell, "curl" alone is another command.
func (d Shell) Curl() string { return [...]string{POSIXShell: "curl", WindowsShell: "curl.exe"}[d] }

// Word quotes an argument, which may be a user's text. On Windows, text that cmd and PowerShell would read
// differently is quoted for PowerShell, in a form of which cmd executes nothing.
func (d Shell) Word(text string) string {
	if d == WindowsShell {
		return windowsWord(text)
	}
	switch {
	case isPlain(text, "@%+=:,./_-"):
		return text
	case OneLine(text) != text:
		// Control characters must be printed as escapes such as \n, which plain single quotes would take literally.
		quoted := strconv.Quote(text)
		return "$'" + strings.ReplaceAll(quoted[1:len(quoted)-1], "'", `\'`) + "'"
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}

func windowsWord(text string) string {
	if isPlain(text, "+=:./_-") {
		return text
	}
	var word strings.Builder
	for i, r := range text {
		// A backslash before the closing quote would escape it. PowerShell takes typographic quotes for plain ones.
		if strings.ContainsRune("\"$`%!“”„", r) || !strconv.IsPrint(r) || r == '\\' && i == len(text)-1 {
			word.WriteString("$([char]::ConvertFromUtf32(" + strconv.Itoa(int(r)) + "))")
		} else {
			word.WriteRune(r)
		}
	}
	return `"` + word.String() + `"`
}

func isPlain(text, punctuation string) bool {
	return text != "" && !strings.ContainsFunc(text, func(r rune) bool {
		return r > unicode.MaxASCII || !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune(punctuation, r)
	})
}

// JSON quotes one of Writ's own examples, which must have no spaces. See also [Shell.JSONAdvice].
func (d Shell) JSON(text string) string {
	if d == WindowsShell {
		return `"` + strings.ReplaceAll(text, `"`, `\""`) + `"`
	}
	return "'" + text + "'"
}

// JSONAdvice returns a line for the shells that do not read the result of [Shell.JSON], or "" if all do.
func (d Shell) JSONAdvice() string {
	if d == WindowsShell {
		return "These quotes suit cmd and Windows PowerShell. In PowerShell 7.3 or later, put plain JSON into single quotes.\n"
	}
	return ""
}

// SetVariables returns indented lines that set environment variables. Its arguments are names and values in turn.
func (d Shell) SetVariables(pairs ...string) string {
	var posix, cmd, powerShell []string
	for i := 0; i < len(pairs); i += 2 {
		name, value := pairs[i], pairs[i+1]
		posix = append(posix, name+"="+POSIXShell.Word(value))
		cmd = append(cmd, `set "`+name+"="+value+`"`)
		powerShell = append(powerShell, "$env:"+name+` = "`+strings.Trim(windowsWord(value), `"`)+`"`)
	}
	if d == WindowsShell {
		return "  In cmd:         " + strings.Join(cmd, " & ") + "\n  In PowerShell:  " + strings.Join(powerShell, "; ") + "\n"
	}
	return "  export " + strings.Join(posix, " ") + "\n"
}

// Program returns the word that starts this binary again, given the name by which it was called. PowerShell passes a full
// path even for a binary that it has found on the PATH, and could not run that path in quotes.
func (d Shell) Program(called string) string {
	if d == POSIXShell {
		return called
	}
	name := strings.TrimSuffix(filepath.Base(called), ".exe")
	if found, err := exec.LookPath(name); err == nil && strings.EqualFold(found, called) {
		return name
	}
	if strings.Contains(called, " ") {
		return windowsWord(called)
	}
	return called
}
