// Package credentials creates the files of "writ security init": a certificate authority (CA), the nodes'
// certificates, a gossip key and tokens.
//
// Only its owner can enter the directory. The files that containers mount are readable by everybody below it, because
// a container's user differs from the owner, who cannot give files away without being root. Each container mounts only
// the subdirectories that it needs.
package credentials
