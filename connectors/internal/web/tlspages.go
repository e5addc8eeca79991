package web

import "regexp"

// apachePage matches an error page of Apache up to its text.
const apachePage = `^<!DOCTYPE HTML PUBLIC [^>]*>\s*<html><head>\s*<title>4\d\d [\w ]+</title>\s*</head><body>\s*<h1>[\w ]+</h1>\s*<p>`

// tlsPages matches the fixed pages with which a server refuses a request's TLS setup before any application sees it.
// Each must match from its first byte, because an application's own refusal may be HTML too, or quote such a page.
var tlsPages = regexp.MustCompile(
	`^<html>\s*<head><title>400 (The SSL certificate error|No required SSL certificate was sent|The plain HTTP request was sent to HTTPS port)</title>` + // nginx
		`|^(Client sent an HTTP request to an HTTPS server)\.\s*$` + // Go
		`|` + apachePage + `[^<]*(?:<br />\s*)?Reason: (You're speaking plain HTTP to an SSL-enabled server port|Cannot perform Post-Handshake Authentication|` +
		`The client software did not provide a hostname using Server Name Indication)` +
		`|` + apachePage + `The client needs a new connection for this\s+request as (the requested host name does not match)\s+the Server Name Indication`)

// tlsMistake returns the complaint of a response that is one of tlsPages, and otherwise "".
func tlsMistake(status int, body []byte) string {
	const maxPage = 1 << 10
	if status/100 != 4 {
		return ""
	}
	for i, group := range tlsPages.FindSubmatch(body[:min(len(body), maxPage)]) {
		if i > 0 && group != nil {
			return string(group)
		}
	}
	return ""
}
