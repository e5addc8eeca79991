// Package config holds the configuration and the limits of the entity runtime.
package config
