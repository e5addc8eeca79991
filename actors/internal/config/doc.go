// Package config holds the configuration and the limits of the entity runtime, and the interfaces of what it uses.
package config
