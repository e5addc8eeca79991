// Package shell writes the commands that Writ tells its users to type, for the shells of their operating system.
package shell

import (
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"unicode"

	"writ/base/userjson"
)

// Dialect is a family of shells.
type Dialect uint8

const (
	// POSIX stands for sh, bash and zsh.
	POSIX Dialect = iota
	// Windows stands for both cmd and PowerShell, because a program cannot tell which of them has started it.
	Windows
)

// Native returns the dialect of this operating system.
func Native() Dialect {
	if runtime.GOOS == "windows" {
		return Windows
	}
	return POSIX
}

// Python returns the name of Python's interpreter.
func (d Dialect) Python() string { return [...]string{POSIX: "python3", Windows: "python"}[d] }

// Curl returns the name of curl. In Windows PowerShell, "curl" alone is another command.
func (d Dialect) Curl() string { return [...]string{POSIX: "curl", Windows: "curl.exe"}[d] }

// Word quotes an argument, which may be a user's text. On Windows, text that cmd and PowerShell would read
// differently is quoted for PowerShell, in a form of which cmd executes nothing.
func (d Dialect) Word(text string) string {
	if d == Windows {
		return windowsWord(text)
	}
	switch {
	case isPlain(text, "@%+=:,./_-"):
		return text
	case userjson.OneLine(text) != text:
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

// JSON quotes one of Writ's own examples, which must have no spaces. See also [Dialect.JSONAdvice].
func (d Dialect) JSON(text string) string {
	if d == Windows {
		return `"` + strings.ReplaceAll(text, `"`, `\""`) + `"`
	}
	return "'" + text + "'"
}

// JSONAdvice returns a line for the shells that do not read the result of [Dialect.JSON], or "" if all do.
func (d Dialect) JSONAdvice() string {
	if d == Windows {
		return "These quotes suit cmd and Windows PowerShell. In PowerShell 7.3 or later, put plain JSON into single quotes.\n"
	}
	return ""
}

// SetVariables returns indented lines that set environment variables. Its arguments are names and values in turn.
func (d Dialect) SetVariables(pairs ...string) string {
	var posix, cmd, powerShell []string
	for i := 0; i < len(pairs); i += 2 {
		name, value := pairs[i], pairs[i+1]
		posix = append(posix, name+"="+POSIX.Word(value))
		cmd = append(cmd, `set "`+name+"="+value+`"`)
		powerShell = append(powerShell, "$env:"+name+` = "`+strings.Trim(windowsWord(value), `"`)+`"`)
	}
	if d == Windows {
		return "  In cmd:         " + strings.Join(cmd, " & ") + "\n  In PowerShell:  " + strings.Join(powerShell, "; ") + "\n"
	}
	return "  export " + strings.Join(posix, " ") + "\n"
}

// Program returns the word that starts this binary again, given the name by which it was called. PowerShell passes a full
// path even for a binary that it has found on the PATH, and could not run that path in quotes.
func (d Dialect) Program(called string) string {
	if d == POSIX {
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
